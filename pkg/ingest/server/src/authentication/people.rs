//! Single sign-on by a trusted proxy, which names a person and their groups in the headers of oauth2-proxy.
//!
//! [`Permissions`] have the same roles for all their tenants, but a person can be admin of one tenant and reader of
//! all. So a person has several permissions, one for each set of roles, and a request needs one that suffices.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use http::HeaderMap;

use super::config::GroupConfig;
use super::error::AccessError;
use super::permissions::{AllowedTenants, Permissions, Role};

const USER_HEADER: &str = "x-forwarded-user";
const GROUPS_HEADER: &str = "x-forwarded-groups";

/// The longest name of a person, in bytes. The history stores it.
const MAX_USER_BYTES: usize = 256;

/// The rights of a group.
#[derive(Debug)]
pub(super) struct Group {
    name: String,
    tenants: AllowedTenants,
    roles: Vec<Role>,
}

impl Group {
    pub(super) fn new(config: &GroupConfig) -> Self {
        Self {
            name: config.name.clone(),
            tenants: AllowedTenants::of(&config.tenants),
            roles: config.roles.clone(),
        }
    }
}

/// Returns the permissions of the person whom a proxy names, those with which pages show most first.
pub(super) fn permissions(
    proxy: &Permissions,
    headers: &HeaderMap,
    names_tenant: bool,
) -> Result<Vec<Permissions>, AccessError> {
    let user = user(headers).ok_or(AccessError::Person(
        "the proxy must name one user in X-Forwarded-User",
    ))?;
    let lists = headers.get_all(GROUPS_HEADER).iter();
    let lists = lists.filter_map(|list| std::str::from_utf8(list.as_bytes()).ok());
    let names: BTreeSet<&str> = lists
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .collect();
    let groups: Vec<&Group> = proxy
        .groups
        .iter()
        .filter(|group| names.contains(group.name.as_str()))
        .collect();
    let mut roles: Vec<Role> = groups
        .iter()
        .flat_map(|group| &group.roles)
        .copied()
        .collect();
    roles.sort_by_key(|role| role.name());
    roles.dedup();

    let mut sets: Vec<(AllowedTenants, Vec<Role>)> = Vec::new();
    for role in roles {
        let tenants = tenants_with(role, &groups);
        for (others, mut set) in sets.clone() {
            set.push(role);
            sets.push((intersection(others, &tenants), set));
        }
        sets.push((tenants, vec![role]));
    }
    sets.retain(|(tenants, _)| !matches!(tenants, AllowedTenants::Only(ids) if ids.is_empty()));
    sets.sort_by_key(|(tenants, roles)| {
        let width = match tenants {
            AllowedTenants::All => usize::MAX,
            AllowedTenants::Only(_) if names_tenant => 0,
            // The page offers these tenants to choose from.
            AllowedTenants::Only(ids) => ids.len(),
        };
        Reverse((width, roles.len()))
    });
    Ok(sets
        .into_iter()
        .map(|(tenants, roles)| proxy.of_person(user, tenants, roles))
        .collect())
}

fn user(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(USER_HEADER).iter();
    let user = std::str::from_utf8(values.next()?.as_bytes()).ok()?.trim();
    let is_name = (1..=MAX_USER_BYTES).contains(&user.len()) && !user.contains(char::is_control);
    // With a second value, the proxy has passed on the header of its client.
    (is_name && values.next().is_none()).then_some(user)
}

fn tenants_with(role: Role, groups: &[&Group]) -> AllowedTenants {
    let mut union = BTreeSet::new();
    for group in groups.iter().filter(|group| group.roles.contains(&role)) {
        match &group.tenants {
            AllowedTenants::All => return AllowedTenants::All,
            AllowedTenants::Only(ids) => union.extend(ids.iter().cloned()),
        }
    }
    AllowedTenants::Only(union)
}

fn intersection(one: AllowedTenants, other: &AllowedTenants) -> AllowedTenants {
    match (one, other) {
        (AllowedTenants::All, other) => other.clone(),
        (one, AllowedTenants::All) => one,
        (AllowedTenants::Only(one), AllowedTenants::Only(other)) => {
            AllowedTenants::Only(one.intersection(other).cloned().collect())
        }
    }
}
