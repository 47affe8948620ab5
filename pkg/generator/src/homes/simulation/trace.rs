//! Prints the log lines of a run with their virtual time and node, if `SPANMILL_SIMULATION_TRACE` has a filter.

use std::cell::Cell;
use std::fmt;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use super::cluster::Cluster;

thread_local! {
    /// The virtual time, and the node whose code runs. The tasks of the replicated log have none.
    static PLACE: Cell<(u64, Option<usize>)> = const { Cell::new((0, None)) };
}

struct Place;

pub(super) fn start() {
    if let Ok(filter) = std::env::var("SPANMILL_SIMULATION_TRACE") {
        let lines = tracing_subscriber::fmt().with_env_filter(filter);
        let lines = lines.with_timer(Place).with_target(false).with_level(false);
        // An earlier run of this process has done it.
        _ = lines.with_test_writer().try_init();
    }
}

pub(super) fn enter(now_ms: u64, node: Option<usize>) {
    PLACE.set((now_ms, node));
}

impl FormatTime for Place {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        match PLACE.get() {
            (now_ms, Some(node)) => write!(writer, "{now_ms} [{node}]"),
            (now_ms, None) => write!(writer, "{now_ms} [-]"),
        }
    }
}

impl Cluster {
    /// Logs what a node knows of the cluster, if that has changed.
    pub(super) fn trace_view(&mut self, number: usize) {
        let process = self.nodes[number].process.as_mut();
        let Some(process) = process.filter(|_| tracing::enabled!(tracing::Level::DEBUG)) else {
            return;
        };
        let (view, log) = (process.voter.view(), process.voter.log());
        let status = log.map(|it| it.status()).unwrap_or_default();
        let text = format!(
            "epoch={} quorum={} peers={:?} leader={:?} term={} voters={:?} lost={}",
            view.epoch(),
            view.own.has_quorum,
            view.peers.keys(),
            status.leader,
            status.term,
            Vec::from_iter(status.voters().map(|it| &it.name)),
            status.is_lost,
        );
        if text != process.traced_view {
            tracing::debug!("view {text}");
            process.traced_view = text;
        }
    }
}
