//! `spanmillctl status`: prints the verdict on a tenant's services.

use std::fmt::Write as _;
use std::process::ExitCode;

use api::problems::{Problem, ProblemsResponse, State, Verdict};

use crate::api_client::{ApiClient, Request, path};
use crate::options::Output;
use crate::text_table::{missing, printable, time};

/// The exit code if there is no verdict to read.
pub(crate) const FAILURE: u8 = 2;

const PROBLEMS: &str = "/api/v1/problems";

/// Names the services that fail, are down, slow or silent
///
/// Only the service where a problem starts is named. The exit code is 1 if there is a problem, 2 if
/// the verdict cannot be read, and otherwise 0, also with notices and while spanmill cannot tell yet.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Only this environment, of a tenant that separates them
    #[arg(long, value_name = "NAME")]
    environment: Option<String>,

    #[command(flatten)]
    output: Output,
}

/// Runs the command, and returns the text to print and the exit code.
pub(crate) async fn run(args: &Args, client: &ApiClient) -> anyhow::Result<(String, ExitCode)> {
    let environment = args.environment.as_deref().unwrap_or_default();
    let request = Request::tenant(&path(PROBLEMS, &[("environment", environment)])?);
    let response = client.send(&request).await?;
    let verdict = response.parse::<ProblemsResponse>()?.verdict;
    check_environment(&verdict, environment)?;
    let code = match verdict.state {
        State::Problems => 1,
        State::Unavailable => FAILURE,
        State::Idle | State::Learning | State::Unclear | State::CatchingUp | State::Ok => 0,
    };
    Ok((args.output.format(&response, text)?, code.into()))
}

/// Fails if an environment was asked for that the server does not know. A misspelled one must not look healthy.
pub(crate) fn check_environment(verdict: &Verdict, name: &str) -> anyhow::Result<()> {
    match verdict.unknown_environment(name) {
        Some(message) if !name.is_empty() => anyhow::bail!("{}", printable(&message)),
        _ => Ok(()),
    }
}

fn text(response: &ProblemsResponse) -> String {
    let verdict = &response.verdict;
    let mut text: String = verdict.problems.iter().map(describe).collect();
    if verdict.problems.is_empty() {
        let _ = writeln!(text, "{}", verdict.sentence());
    }
    if !verdict.notices.is_empty() {
        text.push_str("\nNotices, which users do not feel:\n");
        text.extend(verdict.notices.iter().map(describe));
    }
    if !verdict.ended.is_empty() {
        text.push_str("\nEnded in the last hour:\n");
        text.extend(verdict.ended.iter().map(describe));
    }
    for hint in verdict.hints() {
        let _ = writeln!(text, "\n{}", printable(&hint));
    }
    missing(&mut text, &response.missing);
    text
}

fn describe(problem: &Problem) -> String {
    let service = if problem.service.is_empty() {
        "all services"
    } else {
        &problem.service
    };
    let since = time(Some(problem.since_ms));
    let period = match problem.until_ms {
        Some(_) => format!("from {since} to {}", time(problem.until_ms)),
        None => format!("since {since}"),
    };
    let (service, evidence) = (printable(service), printable(&problem.evidence));
    let environment = problem.environment.as_deref();
    let place = environment.map_or_else(String::new, |name| format!(" in {}", printable(name)));
    let mut text = format!(
        "{service}{place}: {} {period}\n  {evidence}\n",
        problem.kind.name()
    );
    if !problem.affected.is_empty() {
        let _ = writeln!(
            text,
            "  affects {}",
            printable(&problem.affected.join(", "))
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_and_ended_problems_are_listed_without_control_characters() {
        let body = r#"{"tenant": "acme", "state": "problems",
            "problems": [{"service": "pay\u001b", "kind": "down", "since_ms": 120000, "evidence": "a\nb", "affected": ["cart", "web"]}],
            "ended": [{"service": "", "kind": "silent", "since_ms": 0, "until_ms": 60000, "evidence": "no spans", "affected": []}]}"#;
        let want = r"pay\u{1b}: down since 1970-01-01T00:02:00Z
  a\nb
  affects cart, web

Ended in the last hour:
all services: silent from 1970-01-01T00:00:00Z to 1970-01-01T00:01:00Z
  no spans
";
        assert_eq!(text(&serde_json::from_str(body).unwrap()), want);
    }

    #[test]
    fn notices_follow_the_state() {
        let body = r#"{"tenant": "acme", "state": "unclear", "has_too_few_requests": true, "problems": [], "ended": [],
            "notices": [{"service": "cache", "kind": "slow", "since_ms": 0, "evidence": "15 ms", "affected": []}]}"#;
        let want = "Cannot tell yet: there are too few requests.

Notices, which users do not feel:
cache: slow since 1970-01-01T00:00:00Z
  15 ms
";
        assert_eq!(text(&serde_json::from_str(body).unwrap()), want);
    }
}
