//! The subset of DER that is needed to parse a certificate.

/// An iterator over consecutive DER elements.
#[derive(Debug, Clone, Copy)]
pub struct Elements<'d>(pub &'d [u8]);

/// A value with its tag.
#[derive(Debug, Clone, Copy)]
pub struct Element<'d> {
    /// The ASN.1 tag.
    pub tag: u8,
    /// The value.
    pub content: &'d [u8],
    /// The value with its tag and length.
    pub whole: &'d [u8],
}

/// The tag of an ASN.1 `SEQUENCE`.
pub const SEQUENCE: u8 = 0x30;

impl<'d> Elements<'d> {
    /// Takes the next element if it has this tag.
    pub fn next_of(&mut self, tag: u8) -> Option<Element<'d>> {
        let mut rest = *self;
        let element = rest.next().filter(|element| element.tag == tag)?;
        *self = rest;
        Some(element)
    }
}

impl<'d> Iterator for Elements<'d> {
    type Item = Element<'d>;

    fn next(&mut self) -> Option<Element<'d>> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, rest) = rest.split_first()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, after) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - after.len()];
        self.0 = after;
        Some(Element { tag, content, whole })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_and_indefinite_length_elements_are_rejected() {
        for broken in [&[][..], &[0x30], &[0x30, 2, 1], &[0x30, 0x80, 0, 0], &[0x30, 0x82, 1]] {
            assert!(Elements(broken).next().is_none(), "{broken:?}");
        }
        let mut two = Elements(&[0x02, 1, 7, 0x30, 0x81, 1, 5]);
        assert!(two.next_of(SEQUENCE).is_none());
        assert_eq!(two.next_of(2).unwrap().content, [7]);
        assert_eq!(two.next_of(SEQUENCE).unwrap().whole, [0x30, 0x81, 1, 5]);
    }
}
