//! Moves the hashes of recent pushes to a tenant's next home, which then gets the retries of clients.

use model::PushOutcome;

use super::{PushDeduplicator, PushKey, is_recent, seconds};

/// The number of pushes in a state. Each copy of the state repeats them.
const MAX_TRANSFERRED_PUSHES: usize = 1 << 14;

/// The size of a push in a state: its key, its number of spans and its time.
const PUSH_BYTES: usize = 5 * size_of::<u32>();

impl PushDeduplicator {
    /// Returns the newest pushes, for [`import`](Self::import).
    pub(crate) fn export(&self) -> Vec<u8> {
        let known = self.known.lock();
        let mut bytes = Vec::new();
        for (push, at) in known.applied.newest(MAX_TRANSFERRED_PUSHES) {
            let [a, b, c] = push.key.0;
            bytes.extend(
                [a, b, c, push.spans, at]
                    .into_iter()
                    .flat_map(u32::to_le_bytes),
            );
        }
        bytes
    }

    /// Remembers pushes that another generator with the same seed has applied.
    pub(crate) fn import(&self, bytes: &[u8], now_unix_nanos: u64) {
        let now = seconds(now_unix_nanos);
        let mut known = self.known.lock();
        let (pushes, _) = bytes.as_chunks::<PUSH_BYTES>();
        for push in pushes.iter().take(MAX_TRANSFERRED_PUSHES) {
            let mut numbers = push.as_chunks().0.iter().copied().map(u32::from_le_bytes);
            let [a, b, c, spans, at] = [(); 5].map(|()| numbers.next().unwrap_or_default());
            let key = PushKey([a, b, c]);
            if is_recent(at, now) && known.find(key, now).is_none() {
                let outcome = PushOutcome {
                    spans: spans.into(),
                    ..PushOutcome::default()
                };
                self.capacity.take();
                known.remember(key, at.min(now), &outcome);
            }
        }
    }
}
