//! Limits the connections of each client address, so that a few clients cannot take all of them.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use telemetry::{Expected as _, LogThrottle};

/// The open connections of one listener, by client.
#[derive(Debug)]
pub(crate) struct ConnectionsPerClient {
    limit: Option<usize>,
    counts: Arc<Mutex<Counts>>,
    throttle: LogThrottle,
}

#[derive(Debug)]
struct Counts {
    /// Connections that the listener may still accept.
    free: usize,
    by_client: HashMap<IpAddr, usize>,
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedConnection {
    client: IpAddr,
    counts: Arc<Mutex<Counts>>,
}

impl ConnectionsPerClient {
    /// Creates the counts of a listener that accepts `max_connections`.
    ///
    /// Each client may have `limit` of them. Without a limit it may have as many as are free at
    /// that moment: the first client half of all, the second a quarter, and so on.
    pub(crate) fn new(max_connections: usize, limit: Option<usize>) -> Self {
        let counts = Counts {
            free: max_connections,
            by_client: HashMap::new(),
        };
        Self {
            limit,
            counts: Arc::new(Mutex::new(counts)),
            throttle: LogThrottle::new(Duration::from_secs(10)),
        }
    }

    /// Counts a new connection; `None` if its client has reached its limit.
    pub(crate) fn add(&self, address: IpAddr) -> Option<CountedConnection> {
        let client = client_of(address);
        let limit = {
            let mut counts = self.counts.lock();
            let limit = self.limit.unwrap_or(counts.free);
            let count = counts.by_client.entry(client).or_default();
            if *count < limit {
                *count += 1;
                counts.free = counts.free.saturating_sub(1);
                return Some(CountedConnection {
                    client,
                    counts: Arc::clone(&self.counts),
                });
            }
            limit
        };
        if let Some(suppressed) = self.throttle.admit() {
            tracing::warn!(
                %client,
                limit,
                suppressed,
                "client has reached its limit of connections, closing further ones"
            );
        }
        None
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        counts.free += 1;
        if let Some(count) = counts.by_client.get_mut(&self.client).expected() {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.by_client.remove(&self.client);
            }
        }
    }
}

/// Returns the address that stands for a client. For IPv6 it is the /64 network, because a site
/// gets at least that much and could use a new address for each connection.
fn client_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        address @ IpAddr::V4(_) => address,
        IpAddr::V6(address) => {
            let network = address.to_bits() & (u128::MAX << 64);
            Ipv6Addr::from_bits(network).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_has_its_limit_until_a_connection_ends() {
        let clients = ConnectionsPerClient::new(100, Some(2));
        let one: IpAddr = "10.0.0.1".parse().unwrap();
        let first = clients.add(one);
        let second = clients.add("::ffff:10.0.0.1".parse().unwrap());
        assert!(first.is_some() && second.is_some());
        assert!(clients.add(one).is_none());
        let other = clients.add("10.0.0.2".parse().unwrap());
        assert!(other.is_some());
        drop(first);
        assert!(clients.add(one).is_some());
        drop((second, other));
        assert!(clients.counts.lock().by_client.is_empty());
    }

    #[test]
    fn a_few_clients_leave_connections_for_others() {
        let clients = ConnectionsPerClient::new(1_000, None);
        let mut held = Vec::new();
        for (client, want) in [("10.0.0.1", 500), ("10.0.0.2", 250), ("10.0.0.3", 125)] {
            let before = held.len();
            while let Some(counted) = clients.add(client.parse().unwrap()) {
                held.push(counted);
            }
            assert_eq!(held.len() - before, want, "{client}");
        }
        drop(held);
        assert_eq!(clients.counts.lock().free, 1_000);
    }

    #[test]
    fn network_of_ipv6_is_one_client() {
        let clients = ConnectionsPerClient::new(100, Some(1));
        let _held = clients.add("2001:db8::1".parse().unwrap()).unwrap();
        assert!(clients.add("2001:db8::ffff:2".parse().unwrap()).is_none());
        assert!(clients.add("2001:db8:0:1::1".parse().unwrap()).is_some());
    }
}
