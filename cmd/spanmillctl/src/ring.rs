//! `spanmillctl ring`: lists the members of a cluster. `spanmillctl ring forget` removes a dead one.

mod switch;

use api::ring::{ForgetRequest, MemberSummary, RingResponse};
use reqwest::Method;

use crate::api_client::{ApiClient, Request};
use crate::options::Output;
use crate::text_table::{Table, or_dash, printable};

/// Lists the members of the cluster, as the queried node sees them
///
/// HOMES is the number of tenants whose series the generator writes, SHARE their part of all
/// tenants, LOAD the larger of its CPU use and memory use, HEARTBEAT the time
/// since its last sign of life. Dead members are removed after ten minutes. The leader and the
/// voters of the cluster's Raft log follow, and then the largest tenants, with their load in generators.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    #[command(flatten)]
    output: Output,
}

/// Subcommands of `spanmillctl ring`.
#[derive(Clone, Debug, clap::Subcommand)]
enum Command {
    Forget(ForgetArgs),
    SwitchToLog(switch::Args),
}

/// Removes a dead member from the cluster
///
/// A member that is alive cannot be removed: stop it, and it leaves the cluster.
#[derive(Clone, Debug, clap::Args)]
struct ForgetArgs {
    /// The ID of the member, as `spanmillctl ring` shows it
    id: String,
}

/// Runs the command and returns the text to print.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<String> {
    match args.command.clone() {
        None => {
            let response = client.send(&Request::operator("/ring?format=json")).await?;
            args.output.format(&response, text)
        }
        Some(Command::Forget(ForgetArgs { id })) => {
            let request =
                Request::operator("/ring/forget").json(Method::POST, &ForgetRequest { id })?;
            let text = |done: &ForgetRequest| format!("all nodes are removing {}\n", done.id);
            args.output.format(&client.send(&request).await?, text)
        }
        Some(Command::SwitchToLog(switch)) => switch::run(&switch, args.output, client).await,
    }
}

fn text(response: &RingResponse) -> String {
    let tenants: f64 = response.members.iter().map(|it| it.homes as f64).sum();
    let mut text = Table::of(&response.members)
        .left("ID", |it| &it.id)
        .left("ROLE", |it| &it.role)
        .left("STATE", |it| &it.state)
        .left("ZONE", |it| or_dash(&it.zone))
        .right("SHARE", |it| {
            format!("{:.2} %", it.homes as f64 / tenants.max(1.0) * 100.0)
        })
        .right("LOAD", |it| format!("{:.2}", it.load))
        .right("HEARTBEAT", |it| {
            format!("{:.1} s", it.heartbeat_age_seconds)
        })
        .left("VERSION", |it| or_dash(&it.version))
        .left("ADDRESS", |it| &it.address)
        .right("HOMES", |it| it.homes)
        .text();
    text.push_str(&format!(
        "({} live distributors, {} desired generators)\n",
        response.live_distributors, response.desired_generators
    ));
    for (label, value) in response.consensus_facts() {
        text.push_str(&format!(
            "{}: {}\n",
            label.to_lowercase(),
            printable(&value)
        ));
    }
    let id = response
        .cluster_id
        .iter()
        .map(|id| format!("cluster id: {id}"));
    for line in id.chain(response.problems.iter().cloned()) {
        text.push_str(&format!("{}\n", printable(&line)));
    }
    if response.has_duplicate_id {
        text.push_str("another node has the same instance_id as the queried node\n");
    }
    let has_other_seed = |member: &&MemberSummary| !member.has_same_cluster_seed;
    for member in response.members.iter().filter(has_other_seed) {
        let id = printable(&member.id);
        text.push_str(&format!("{id} has a different cluster_seed\n"));
    }
    Table::of(&response.large_tenants)
        .left("TENANT", |it| &it.tenant)
        .left("HOME", |it| &it.home)
        .right("GENERATORS", |it| it.generators)
        .right("LOAD", |it| format!("{:.2}", it.load))
        .append_to(&mut text);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_listed_with_problems_below() {
        let member = |id: &str, state: &str, homes, has_same_cluster_seed| MemberSummary {
            id: id.to_owned(),
            role: "generator".to_owned(),
            state: state.to_owned(),
            address: "10.0.0.1:9095".to_owned(),
            share: 0.5,
            homes,
            load: 0.5,
            heartbeat_age_seconds: 0.12,
            version: "0.1.0".to_owned(),
            has_same_cluster_seed,
            ..MemberSummary::default()
        };
        let response = RingResponse {
            live_distributors: 2,
            desired_generators: 3,
            has_duplicate_id: true,
            members: vec![
                member("g-1", "active", 12, true),
                member("g-2\n", "dead", 0, false),
            ],
            voters: vec!["g-1".to_owned(), "g-2\n".to_owned()],
            agreement: api::ring::Agreement::Log,
            leader: Some("g-1".to_owned()),
            lag: [("g-1".to_owned(), 0), ("g-2\n".to_owned(), 41)].into(),
            large_tenants: vec![api::ring::LargeTenant {
                tenant: "acme".to_owned(),
                home: "g-1".to_owned(),
                generators: 2,
                load: 0.7,
            }],
            ..RingResponse::default()
        };
        let want = "\
            ID     ROLE       STATE   ZONE     SHARE  LOAD  HEARTBEAT  VERSION  ADDRESS        HOMES\n\
            g-1    generator  active  -     100.00 %  0.50      0.1 s  0.1.0    10.0.0.1:9095     12\n\
            g-2\\n  generator  dead    -       0.00 %  0.50      0.1 s  0.1.0    10.0.0.1:9095      0\n\
            (2 live distributors, 3 desired generators)\n\
            leader: g-1\n\
            voters: g-1, g-2\\n\n\
            lag in entries: 0 at g-1, 41 at g-2\\n\n\
            another node has the same instance_id as the queried node\n\
            g-2\\n has a different cluster_seed\n\n\
            TENANT  HOME  GENERATORS  LOAD\n\
            acme    g-1            2  0.70\n";
        assert_eq!(text(&response), want);
    }
}
