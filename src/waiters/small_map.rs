//! An ordered map that needs no allocation for a single entry.
//!
//! An uncontended call is the only entry in the queues of its lock. A `BTreeMap` would allocate a
//! node with room for eleven.

use std::collections::BTreeMap;
use std::mem::replace;

/// An ordered map whose first entry is stored inline.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SmallMap<K, V> {
    /// The entry with the smallest key. `None` only if `rest` is empty, too.
    first: Option<(K, V)>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        SmallMap { first: None, rest: BTreeMap::new() }
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub fn first_key(&self) -> Option<&K> {
        self.first.as_ref().map(|(key, _)| key)
    }

    pub fn first_mut(&mut self) -> Option<&mut V> {
        self.first.as_mut().map(|(_, value)| value)
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        let (first, value) = self.first.as_ref()?;
        if first == key { Some(value) } else { self.rest.get(key) }
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (first, value) = self.first.as_mut()?;
        if first == key { Some(value) } else { self.rest.get_mut(key) }
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub fn insert(&mut self, key: K, value: V) {
        match &mut self.first {
            Some(first) if first.0 < key => _ = self.rest.insert(key, value),
            Some(first) if first.0 > key => self.rest.extend([replace(first, (key, value))]),
            first => *first = Some((key, value)),
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        if self.first_key()? != key {
            return self.rest.remove(key);
        }
        let next = self.rest.pop_first();
        if next.is_none() {
            // An emptied B-tree keeps its root node, which is as large as several waiters.
            self.rest = BTreeMap::new();
        }
        replace(&mut self.first, next).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.first.iter().map(|(key, value)| (key, value)).chain(&self.rest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn it_behaves_like_a_b_tree(steps in prop::collection::vec((0..6u8, any::<Option<u8>>()), 0..40)) {
            let (mut map, mut model) = (SmallMap::default(), BTreeMap::new());
            for (key, value) in steps {
                match value {
                    Some(value) => {
                        map.insert(key, value);
                        model.insert(key, value);
                    }
                    None => prop_assert_eq!(map.remove(&key), model.remove(&key)),
                }
                prop_assert!(map.iter().eq(model.iter()));
                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert_eq!(map.first_key(), model.keys().next());
            }
        }
    }
}
