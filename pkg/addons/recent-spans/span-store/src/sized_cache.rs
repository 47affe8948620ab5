//! An LRU cache with a limit on the memory of its values.

use std::borrow::Borrow;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;

use lru::LruCache;
use scheduler::MemoryLimit;

/// The values that were used last.
#[derive(Debug)]
pub(crate) struct SizedCache<K: Hash + Eq, V> {
    /// The values with their sizes in bytes.
    entries: LruCache<K, (V, usize)>,
    bytes: usize,
    limit: MemoryLimit,
}

/// A value that a cache can share with jobs. No job is charged for a cached value. It can outlive its eviction, so the
/// job that drops it last adopts the memory.
#[derive(Debug)]
pub(crate) struct Shared<T> {
    pub(crate) value: T,
    _disowned: Disowned,
}

/// Memory that no job is charged for, in bytes.
#[derive(Debug)]
struct Disowned(usize);

impl<K: Hash + Eq + Clone, V> SizedCache<K, V> {
    pub(crate) fn new(limit: impl Into<MemoryLimit>) -> Self {
        Self {
            entries: LruCache::unbounded(),
            bytes: 0,
            limit: limit.into(),
        }
    }

    /// Returns a value, and counts that as a use.
    pub(crate) fn get<Q: Hash + Eq + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        // The limit may have been lowered.
        self.evict();
        self.entries.get(key).map(|(value, _)| value)
    }

    /// Prepares a value for [`Self::insert`]. If it is too large for that, it still counts for this job.
    pub(crate) fn share<T>(&self, value: T, bytes: usize) -> Arc<Shared<T>> {
        let bytes = if bytes > self.limit.bytes() { 0 } else { bytes };
        scheduler::disown(bytes);
        Arc::new(Shared {
            value,
            _disowned: Disowned(bytes),
        })
    }

    /// Replaces the value of a key. One that is larger than the whole cache is not kept.
    pub(crate) fn insert(&mut self, key: K, value: V, bytes: usize) {
        self.bytes -= self.entries.pop(&key).map_or(0, |(_, bytes)| bytes);
        if bytes > self.limit.bytes() {
            return;
        }
        self.entries.put(key, (value, bytes));
        self.bytes += bytes;
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > self.limit.bytes()
            && let Some((_, (_, bytes))) = self.entries.pop_lru()
        {
            self.bytes -= bytes;
        }
    }

    /// Makes values the first to be evicted.
    pub(crate) fn demote(&mut self, is_obsolete: impl Fn(&V) -> bool) {
        let entries = self.entries.iter();
        let obsolete = entries.filter(|(_, (value, _))| is_obsolete(value));
        let keys: Vec<K> = obsolete.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.entries.demote(&key);
        }
    }
}

impl<T> Shared<T> {
    /// Wraps a value that counts for this job.
    pub(crate) fn uncached(value: T) -> Self {
        Self {
            value,
            _disowned: Disowned(0),
        }
    }
}

impl<T: Clone> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self::uncached(self.value.clone())
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl Drop for Disowned {
    fn drop(&mut self) {
        scheduler::adopt(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache_with_a_b_c() -> SizedCache<char, char> {
        let mut cache = SizedCache::new(30);
        for key in ['a', 'b', 'c'] {
            cache.insert(key, key, 10);
        }
        cache
    }

    fn content(cache: &mut SizedCache<char, char>) -> String {
        ('a'..='z')
            .filter_map(|key| cache.get(&key).copied())
            .collect()
    }

    #[test]
    fn values_that_were_not_used_for_the_longest_time_make_room() {
        let mut cache = cache_with_a_b_c();
        cache.get(&'a');
        cache.insert('d', 'd', 11);
        assert_eq!(content(&mut cache), "ad");
    }

    #[test]
    fn cache_follows_the_memory_limit() {
        let memory = scheduler::AdjustableLimit::new(0);
        let mut cache = SizedCache::new(memory.limit());
        memory.set(20);
        cache.insert('a', 'a', 10);
        cache.insert('b', 'b', 10);
        assert_eq!(content(&mut cache), "ab");
        memory.set(10);
        assert_eq!(content(&mut cache), "b");
    }

    #[test]
    fn obsolete_values_make_room_first() {
        let mut cache = cache_with_a_b_c();
        cache.demote(|value| *value == 'c');
        cache.insert('d', 'd', 10);
        assert_eq!(content(&mut cache), "abd");
    }

    #[test]
    fn replaced_value_frees_its_memory_even_if_the_new_one_is_too_large() {
        let mut cache = cache_with_a_b_c();
        cache.insert('b', 'B', 31);
        cache.insert('c', 'C', 20);
        assert_eq!(content(&mut cache), "aC");
    }
}
