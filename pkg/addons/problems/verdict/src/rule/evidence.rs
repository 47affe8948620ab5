//! The sentence that justifies a problem.

use super::signal::{Signal, Symptom};
use crate::counts::{Connection, Source, ratio};

/// The most characters of a name in a sentence.
const MAX_NAME: usize = 80;

/// Compares the window of a signal with its usual values.
pub(super) fn of_symptom(signal: &Signal<'_>, symptom: Symptom, is_felt: bool) -> String {
    let (requests, now) = (requests(signal.source), &signal.now);
    let window = if signal.is_long() {
        " in ten minutes"
    } else {
        ""
    };
    // Edges count answers such as 404, which pages do not show as errors unless they are felt.
    let failed = match signal.source.connection() {
        Some(Connection::Direct | Connection::Virtual) if !is_felt => "failed or were refused",
        _ => "failed",
    };
    match symptom {
        Symptom::Failures if signal.is_streak => {
            format!("the last {:.0} {requests} {failed}", now.requests)
        }
        Symptom::Failures => {
            let share = percent(ratio(now.failed, now.requests));
            let usual = signal
                .usual_failures()
                .map(|usual| format!(", usually {}", percent(usual)));
            format!(
                "{share} of {:.0} {requests}{window} {failed}{}",
                now.requests,
                usual.unwrap_or_default()
            )
        }
        Symptom::Delay => {
            let (now, usual) = (
                signal.timing(now),
                signal.timing(&signal.history.usual.counts),
            );
            let (mean, usual) = (duration(now.mean()), duration(usual.mean()));
            format!(
                "{:.0} {requests}{window} took {mean} on average, usually {usual}",
                now.count
            )
        }
    }
}

pub(super) fn of_silence(what: &str, usual_per_second: f32) -> String {
    format!(
        "no {what} in the last minute, usually {:.0}",
        usual_per_second * 60.0
    )
}

pub(super) fn of_backend(proxy: &str, gateway_errors: f32) -> String {
    format!(
        "its spans have stopped, and {gateway_errors:.0} requests to {proxy:.MAX_NAME$} found no server"
    )
}

/// Adds the number of databases to the evidence of one of them, unless it is there from an earlier verdict.
pub(super) fn add_databases(evidence: &mut String, count: usize) {
    const END: &str = " databases of this server have it";
    if count > 1 && !evidence.ends_with(END) {
        *evidence = format!("{evidence}; {count}{END}");
    }
}

fn requests(source: &Source) -> String {
    let (service, detail) = (source.service(), source.detail());
    match source.connection() {
        _ if detail.is_empty() => "requests".to_owned(),
        None => format!("requests to {detail:.MAX_NAME$}"),
        Some(Connection::Message) => format!("messages from {detail:.MAX_NAME$}"),
        Some(_) => format!("calls from {detail:.MAX_NAME$} to {service:.MAX_NAME$}"),
    }
}

fn percent(share: f32) -> String {
    let decimals = usize::from(share > 0.0 && share < 0.1);
    format!("{:.decimals$} %", share.min(1.0) * 100.0)
}

fn duration(seconds: f32) -> String {
    match seconds {
        ..0.01 => format!("{:.1} ms", seconds * 1e3),
        ..1.0 => format!("{:.0} ms", seconds * 1e3),
        _ => format!("{seconds:.1} s"),
    }
}
