//! Tells `user`, the caller of requests from outside, from a service or database of that name. Their series have the
//! same label, but on the map they must be two nodes.

use std::collections::{HashMap, HashSet};

use registry::Increase;

use super::{EdgeColumns, Edges, MAX_EDGES, ServiceActivity, name_in};

/// The caller's name in series.
const USER: &str = "user";
/// Its name in a report that has another node named [`USER`].
const OUTSIDE: &str = "user (outside)";
const VIRTUAL: &str = "virtual_node";

type Services = HashMap<String, ServiceActivity>;

#[derive(Default)]
pub(super) struct OutsideCaller {
    /// The services that it calls.
    servers: HashSet<String>,
}

impl OutsideCaller {
    /// Notes a row with a virtual node. Returns whether its calls come from outside.
    pub(super) fn note(
        &mut self,
        row: &Increase<'_>,
        columns: EdgeColumns,
        services: &Services,
    ) -> bool {
        let server = name_in(row, "server");
        // Only the side with spans has durations. An idle edge has none at all.
        let is_timed = |place: Option<usize>| place.is_some_and(|it| row.sum(it) > 0.0);
        let is_outside = name_in(row, "client") == USER
            && (is_timed(columns.server_seconds)
                || !is_timed(columns.client_seconds) && services.contains_key(server));
        if is_outside && self.servers.len() < MAX_EDGES {
            self.servers.insert(server.to_owned());
        }
        is_outside
    }

    /// Renames the caller in its edges if another node has its name.
    pub(super) fn separate(self, edges: &mut Edges, services: &Services) {
        let has_namesake = services.contains_key(USER)
            || edges.iter().any(|((client, server), by_type)| {
                server == USER || client == USER && by_type.keys().any(|it| it != VIRTUAL)
            });
        if !has_namesake {
            return;
        }
        for server in self.servers {
            let edge = (USER.to_owned(), server.clone());
            if let Some(calls) = edges.get_mut(&edge).and_then(|it| it.remove_entry(VIRTUAL)) {
                let renamed = edges.entry((OUTSIDE.to_owned(), server));
                renamed.or_default().extend([calls]);
            }
        }
        edges.retain(|_, by_type| !by_type.is_empty());
    }
}
