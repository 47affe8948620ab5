//! Replay protection: remembers the datagrams of each sender in a sliding window, as IPsec does
//! (<https://www.rfc-editor.org/rfc/rfc4303#section-3.4.3>).

use std::collections::HashMap;

/// The number of remembered sessions. A sender begins a new one only when it starts.
const MAX_SESSIONS: usize = 1024;

/// The sessions of all senders.
#[derive(Debug, Default)]
pub(super) struct Sessions(HashMap<u64, Session>);

#[derive(Clone, Copy, Debug)]
struct Session {
    window: Window,
    heard_ms: u64,
}

/// The highest counter that was received, and which of the 128 up to it were.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Window {
    highest: u32,
    /// Bit n is set if the counter `highest - n` was received.
    taken: u128,
}

impl Sessions {
    /// Returns the window of a session; an empty one if the session is unknown.
    pub(super) fn window(&self, session: u64) -> Window {
        let known = self.0.get(&session);
        known.map(|session| session.window).unwrap_or_default()
    }

    /// Records a datagram. If there are too many sessions, the one that was silent for longest is
    /// forgotten.
    pub(super) fn take(&mut self, session: u64, counter: u32, now_ms: u64) {
        let mut window = self.window(session);
        window.take(counter);
        if self.0.len() >= MAX_SESSIONS && !self.0.contains_key(&session) {
            let oldest = self.0.iter().min_by_key(|(_, session)| session.heard_ms);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.0.remove(&oldest);
            }
        }
        let state = Session {
            window,
            heard_ms: now_ms,
        };
        self.0.insert(session, state);
    }
}

impl Window {
    /// Whether a counter was not received before, and is still within the window.
    pub(super) fn is_new(self, counter: u32) -> bool {
        match self.highest.checked_sub(counter) {
            None => true,
            Some(behind) if behind < u128::BITS => self.taken & (1 << behind) == 0,
            Some(_) => false,
        }
    }

    fn take(&mut self, counter: u32) {
        if let Some(behind) = self.highest.checked_sub(counter) {
            self.taken |= 1_u128.checked_shl(behind).unwrap_or(0);
            return;
        }
        let ahead = counter - self.highest;
        self.taken = self.taken.checked_shl(ahead).unwrap_or(0) | 1;
        self.highest = counter;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_new_sender_does_not_push_out_one_that_was_heard_since() {
        let mut sessions = Sessions::default();
        for session in 0..MAX_SESSIONS as u64 {
            sessions.take(session, 0, session);
        }
        sessions.take(0, 1, 5_000);
        sessions.take(9_999, 0, 5_001);
        assert!(!sessions.window(0).is_new(1));
        assert!(sessions.window(1).is_new(0), "it was the oldest");
        assert_eq!(sessions.0.len(), MAX_SESSIONS);
    }

    proptest! {
        /// forall orders of counters: each is new once, if it is not 128 behind.
        #[test]
        fn window_agrees_with_a_set(counters in prop::collection::vec(0_u32..400, 0..200)) {
            let (mut window, mut seen, mut highest) = (Window::default(), HashSet::new(), 0);
            for counter in counters {
                let want = !seen.contains(&counter) && counter + 128 > highest;
                prop_assert_eq!(window.is_new(counter), want, "{} of {:?}", counter, window);
                if want {
                    window.take(counter);
                    seen.insert(counter);
                    highest = highest.max(counter);
                }
            }
        }
    }
}
