//! Each service's share of a tenant's series, over all tables.

use std::collections::HashMap;

use super::Counts;

/// The services that a label set belongs to: none if services do not share the limits, one for span
/// metrics, and client and server for calls.
pub(crate) type ServiceKeys = [Option<u64>; 2];

/// The active series and label sets of each service, without overflow series.
///
/// The calls between two services are charged to the one that is in more series. Otherwise a noisy service would use
/// up the shares of its peers, too.
#[derive(Debug, Default)]
pub(super) struct Shares {
    services: HashMap<u64, Service>,
    /// By client and server, their calls and the service that is not charged for them.
    calls: HashMap<[u64; 2], (Counts, u64)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Service {
    /// All that names the service.
    all: Counts,
    /// The part of this that its peers are charged for.
    of_peers: Counts,
}

impl Shares {
    /// Returns what the service has that would be charged for a label set.
    pub(super) fn charged(&self, services: ServiceKeys) -> Counts {
        let key = self.charged_service(services);
        let service = key.map(|key| self.get(key)).unwrap_or_default();
        service.all.minus(service.of_peers)
    }

    pub(super) fn charged_service(&self, services: ServiceKeys) -> Option<u64> {
        match services {
            [Some(client), Some(server)] => Some(self.larger_first([client, server])[0]),
            [service, _] => service,
        }
    }

    /// Adds or subtracts a label set with `change`.
    pub(super) fn change(&mut self, services: ServiceKeys, change: impl Fn(&mut Counts)) {
        let [Some(client), server] = services else {
            return;
        };
        self.update(client, |it| change(&mut it.all));
        let Some(server) = server.filter(|server| *server != client) else {
            return;
        };
        self.update(server, |it| change(&mut it.all));
        let pair = [client, server];
        let [_, smaller] = self.larger_first(pair);
        let before = self.calls.remove(&pair);
        let (mut calls, spared) = before.unwrap_or((Counts::default(), smaller));
        self.update(spared, |it| it.of_peers = it.of_peers.minus(calls));
        change(&mut calls);
        if calls.entities > 0 {
            self.update(smaller, |it| it.of_peers = it.of_peers.plus(calls));
            self.calls.insert(pair, (calls, smaller));
        }
    }

    fn larger_first(&self, [client, server]: [u64; 2]) -> [u64; 2] {
        match self.get(client).all.series < self.get(server).all.series {
            true => [server, client],
            false => [client, server],
        }
    }

    fn get(&self, key: u64) -> Service {
        self.services.get(&key).copied().unwrap_or_default()
    }

    fn update(&mut self, key: u64, update: impl FnOnce(&mut Service)) {
        let service = self.services.entry(key).or_default();
        update(service);
        if service.all.entities == 0 {
            self.services.remove(&key);
        }
    }
}
