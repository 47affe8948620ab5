//! The nodes of the cluster, their load, and the commands to drain one.

use std::collections::BTreeMap;

use api::ring::{LargeTenant, MemberSummary, RingResponse};
use maud::{Markup, html};

use crate::chart::bar;
use crate::elements::{copied, name};
use crate::format::{counted, duration, exact, percent};
use crate::frame::{Frame, Page, document};
use crate::send::shell_text;

const REFRESH_SECONDS: u32 = 5;
/// The share of a limit from which a bar is marked.
const HIGH_LOAD: f64 = 0.8;

/// Renders the page about the cluster.
pub fn page(frame: &Frame, response: &RingResponse) -> String {
    let content = content(response);
    frame.page(Page::Cluster, "Cluster", Some(REFRESH_SECONDS), &content)
}

/// Renders the same without navigation, for `/ring`. The port that serves it may have no other
/// page.
pub fn ring_page(response: &RingResponse) -> String {
    let header = html! { header.top { span.brand { "spanmill" } } };
    document(
        "Cluster",
        Some(REFRESH_SECONDS),
        &header,
        &content(response),
    )
}

/// Returns a warning if the generators run in several zones, and the loss of one would take the majority.
pub fn zone_warning(response: &RingResponse) -> Option<String> {
    let mut voters_by_zone = BTreeMap::<&str, usize>::new();
    for member in &response.members {
        if matches!(&*member.role, "generator" | "all") && !member.zone.is_empty() {
            *voters_by_zone.entry(&member.zone).or_default() +=
                usize::from(response.voters.contains(&member.id));
        }
    }
    let all = response.voters.len();
    let (zone, voters) = voters_by_zone
        .iter()
        .find(|(_, voters)| 2 * **voters > all)?;
    (voters_by_zone.len() > 1).then(|| {
        format!(
            "Zone {zone} has {voters} of the {all} voters, so the cluster has no majority if that zone fails. \
             Spread the generators over three zones."
        )
    })
}

fn content(response: &RingResponse) -> Markup {
    html! {
        h1 { "Cluster" }
        div #problems role="status" data-live {
            @for problem in problems(response) { p.notice.bad { (problem) } }
            @if let Some(warning) = zone_warning(response) { p.notice { bdi { (warning) } } }
        }
        div #members data-live {
            p.summary {
                (states(&response.members)) ". " (counted(response.live_distributors, "distributor"))
                " for clients. The load needs " (counted(response.desired_generators, "generator")) ". "
                @if !response.voters.is_empty() { "Voters: " bdi { (response.voters.join(", ")) } ". " }
                @if let Some(id) = &response.cluster_id { "The cluster id is " code { (id) } ". " }
                a href="/ring?format=json" { "JSON" }
            }
            (members(response))
            (large_tenants(&response.large_tenants))
        }
        (commands(&response.members))
    }
}

/// Renders the number of nodes by state.
fn states(members: &[MemberSummary]) -> String {
    let mut by_state: BTreeMap<&str, usize> = BTreeMap::new();
    for member in members {
        *by_state.entry(known(&member.state)).or_default() += 1;
    }
    let by_state = by_state.into_iter();
    let by_state: Vec<_> = by_state
        .map(|(state, count)| format!("{count} {}", words(state)))
        .collect();
    format!(
        "{}: {}",
        counted(members.len() as u64, "node"),
        by_state.join(", ")
    )
}

fn problems(response: &RingResponse) -> Vec<Markup> {
    let mut problems = Vec::new();
    for problem in &response.problems {
        problems.push(html! { "Problem: " bdi { (problem) } "." });
    }
    if response.has_duplicate_id {
        problems.push(html! {
            "Another node has the same " code { "instance_id" } " as " (name(&response.id))
            ". The one that started later receives no spans until the other stops."
        });
    }
    let others = response.members.iter();
    let others: Vec<_> = others
        .filter(|member| !member.has_same_cluster_seed)
        .collect();
    if !others.is_empty() {
        problems.push(html! {
            "Nodes do not agree which generator owns a trace, because these have another "
            code { "cluster_seed" } ": "
            @for (at, member) in others.iter().enumerate() {
                @if at > 0 { ", " } (name(&member.id))
            }
            "."
        });
    }
    problems
}

fn members(response: &RingResponse) -> Markup {
    let tenants: f64 = response.members.iter().map(|it| it.homes as f64).sum();
    html! {
        div.scroll { table.stacked {
            caption.hidden { "Nodes of the cluster, as " (response.id) " sees them" }
            thead { tr {
                th scope="col" { "Node" } th scope="col" { "Role" } th scope="col" { "State" }
                th scope="col" { "Zone" }
                th.number scope="col" title="At 100 % a node rejects spans of the tenants that use most memory" { "Load" }
                th.number scope="col" title="Tenants whose series it writes" { "Homes" }
                th.number scope="col" title="Its share of all tenants" { "Share" }
                th.number scope="col" { "Tokens" }
                th.number scope="col" { "Heartbeat" }
                th scope="col" { "Version" }
                th scope="col" { "Address" }
            } }
            tbody { @for member in &response.members { (row(member, member.id == response.id, tenants)) } }
        } }
    }
}

fn row(member: &MemberSummary, is_own: bool, tenants: f64) -> Markup {
    let state = known(&member.state);
    let class = match state {
        "active" => "good",
        "joining" | "leaving" | "read_only" => "wait",
        _ => "bad",
    };
    html! {
        tr {
            th scope="row" { (name(&member.id)) @if is_own { " " span.tag { "this node" } } }
            td data-head="Role" { (member.role) }
            td data-head="State" { span.(class) { (words(state)) } }
            td data-head="Zone" { bdi { @if member.zone.is_empty() { "–" } @else { (member.zone) } } }
            td.number data-head="Load" {
                span { (percent(member.load)) }
                (bar(member.load, if member.load >= HIGH_LOAD { "bad" } else { "" }))
            }
            td.number data-head="Homes" { (exact(member.homes)) }
            td.number data-head="Share" { (percent(member.homes as f64 / tenants.max(1.0))) }
            td.number data-head="Tokens" { (exact(u64::from(member.tokens))) }
            td.number data-head="Heartbeat" {
                @if is_own { "–" } @else { (duration(member.heartbeat_age_seconds)) " ago" }
            }
            td data-head="Version" { bdi { (member.version) } }
            td data-head="Address" title={ "Gossip: " (member.gossip_address) } { (member.address) }
        }
    }
}

fn large_tenants(tenants: &[LargeTenant]) -> Markup {
    html! {
        @if !tenants.is_empty() {
            h2 { "Largest tenants" }
            div.scroll { table.stacked {
                thead { tr {
                    th scope="col" { "Tenant" }
                    th scope="col" title="The generator that writes its series" { "Home" }
                    th.number scope="col" title="Generators that get its spans" { "Generators" }
                    th.number scope="col" title="100 % are all CPUs of one generator" { "Load" }
                } }
                tbody { @for tenant in tenants { tr {
                    th scope="row" { (name(&tenant.tenant)) }
                    td data-head="Home" { (name(&tenant.home)) }
                    td.number data-head="Generators" { (exact(tenant.generators)) }
                    td.number data-head="Load" { (percent(tenant.load)) }
                } } }
            } }
        }
    }
}

/// Parses a state. A later version may have states that this one does not know.
fn known(state: &str) -> &str {
    match state {
        known @ ("active" | "joining" | "leaving" | "read_only" | "dead") => known,
        _ => "unknown",
    }
}

fn words(state: &str) -> String {
    state.replace('_', " ")
}

fn commands(members: &[MemberSummary]) -> Markup {
    let dead: Vec<_> = members
        .iter()
        .filter(|member| member.state == "dead")
        .collect();
    html! {
        h2 { "Maintenance" }
        p {
            "Run these on the generator's host, or add " code { "--url" } " with its admin address. "
            "To restart or upgrade a node, only stop it."
        }
        div.columns {
            section {
                h3 { "Remove a generator for good" }
                (copied("drain", "spanmillctl prepare-downscale\n"))
                p.dim { "Then stop it with SIGTERM. Other generators continue its series. Its log then says whether its data directory can be deleted." }
            }
            section {
                h3 { "Send no new spans to a generator" }
                (copied("read-only", "spanmillctl read-only\n"))
                p.dim { "Its tenants move to other generators. " code { "spanmillctl read-only --cancel" } " ends it." }
            }
            @if !dead.is_empty() { section {
                h3 { "Forget dead nodes" }
                (copied("forget", &dead.iter().map(|member| {
                    format!("spanmillctl ring forget {}\n", shell_text(&member.id))
                }).collect::<String>()))
                p.dim { "Otherwise the others forget them after ten minutes." }
            } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: &str, state: &str, has_same_cluster_seed: bool) -> MemberSummary {
        MemberSummary {
            id: id.to_owned(),
            state: state.to_owned(),
            load: 0.9,
            has_same_cluster_seed,
            ..MemberSummary::default()
        }
    }

    #[test]
    fn page_warns_if_one_of_several_zones_has_most_voters() {
        // Each letter is the zone of a generator. Capital ones vote, and `-` is a voter that has stopped.
        for (name, zones, want) in [
            ("two of three", "AAB", Some("2 of the 3")),
            ("three of five", "AAABBab", Some("3 of the 5")),
            ("beside a stopped voter", "AA-b", Some("2 of the 3")),
            ("one zone", "AAA", None),
            ("three zones", "AABBCaaa", None),
            ("half", "AABB", None),
        ] {
            let mut response = RingResponse::default();
            for (number, zone) in zones.chars().enumerate() {
                let id = number.to_string();
                response
                    .voters
                    .extend((!zone.is_lowercase()).then(|| id.clone()));
                response
                    .members
                    .extend((zone != '-').then(|| MemberSummary {
                        role: "generator".to_owned(),
                        zone: format!("<{}>", zone.to_lowercase()),
                        ..member(&id, "active", true)
                    }));
            }
            response.members.push(MemberSummary {
                role: "distributor".to_owned(),
                zone: "z".to_owned(),
                ..member("d", "active", true)
            });
            let page = ring_page(&response);
            let warning = page.split_once("Zone &lt;a&gt; has ");
            let got = warning.and_then(|(_, rest)| Some(rest.split_once(" voters")?.0));
            assert_eq!(got, want, "{name}");
        }
    }

    #[test]
    fn page_has_states_problems_and_commands() {
        let response = RingResponse {
            id: "a".to_owned(),
            has_duplicate_id: true,
            members: vec![
                member("a", "active", true),
                member("b c", "dead", true),
                member("<d>", "dancing", false),
            ],
            voters: vec!["a".to_owned(), "<d>".to_owned()],
            ..RingResponse::default()
        };
        let page = page(&Frame::default(), &response);
        assert!(
            page.contains("3 nodes: 1 active, 1 dead, 1 unknown"),
            "{page}"
        );
        assert!(page.contains("Voters: <bdi>a, &lt;d&gt;</bdi>."), "{page}");
        assert!(page.contains("Another node has the same"), "{page}");
        assert!(
            page.contains("cluster_seed</code>: <bdi class=\"name\">&lt;d&gt;"),
            "{page}"
        );
        assert!(page.contains(">spanmillctl ring forget 'b c'\n<"), "{page}");
        assert!(
            page.contains("class=\"bar bad\"") && page.contains("90 %"),
            "{page}"
        );
    }
}
