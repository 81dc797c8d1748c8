//! The connection name, `dist-lock:<process id>:<host>:<pid>`.
//!
//! A lock id starts with its process id, so the command line finds a holder's host and pid in
//! `CLIENT LIST` (`lib/cli/hosts.js`), and nothing has to be stored with the lock.

/// The name of the connections of the process with this id.
pub fn of(process: &str) -> String {
    format!("dist-lock:{process}:{}:{}", printable(&host_name()), std::process::id())
}

/// Replaces the bytes that `CLIENT SETNAME` rejects.
fn printable(text: &[u8]) -> String {
    text.iter().map(|&byte| if byte.is_ascii_graphic() { char::from(byte) } else { '?' }).collect()
}

/// The name of this host. Empty if it is unknown.
#[cfg(unix)]
fn host_name() -> Vec<u8> {
    let mut name = [0_u8; 256];
    // SAFETY: the call writes at most `name.len()` bytes to `name`, which lives on this stack.
    unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) };
    name.into_iter().take_while(|&byte| byte != 0).collect()
}

/// The name of this host. Empty if it is unknown.
#[cfg(not(unix))]
fn host_name() -> Vec<u8> {
    std::env::var_os("COMPUTERNAME").unwrap_or_default().into_encoded_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_redis_rejects_are_replaced() {
        assert_eq!(printable(b"web-1.example.com"), "web-1.example.com");
        assert_eq!(printable("a b\n\x1b\x7fé".as_bytes()), "a?b?????");
    }
}
