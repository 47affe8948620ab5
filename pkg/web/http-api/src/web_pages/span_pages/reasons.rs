//! Words the reasons of partial and failed queries for the viewer. Customers see no nodes and no settings.

use query_api::QueryError;
use ui::Frame;

const UNAVAILABLE: &str = "Some stored spans are not available";

/// Returns why a result is partial. `missing_series` is the end of the reason that the query itself has caused.
pub(super) fn partial(frame: &Frame, reason: String, missing_series: Option<&str>) -> String {
    match missing_series {
        _ if !frame.is_customer() => reason,
        Some(own) if own == reason => limit(own),
        Some(own) => format!("{UNAVAILABLE}; {}", limit(own)),
        None => UNAVAILABLE.to_owned(),
    }
}

/// Returns why a query has failed. Mistakes in the query keep their text.
pub(super) fn failure(frame: &Frame, error: &QueryError) -> String {
    let text = error.to_string();
    match error {
        _ if !frame.is_customer() => text,
        QueryError::Incomplete(_) | QueryError::NotStored { .. } => UNAVAILABLE.to_owned(),
        QueryError::Limit(_) | QueryError::Stopped(_) => limit(&text),
        QueryError::Tenant(_)
        | QueryError::Parse(_)
        | QueryError::Evaluation(_)
        | QueryError::Parameter { .. }
        | QueryError::TimeRange(_) => text,
    }
}

/// Removes the setting from a message about a limit. It works on text, because other nodes send only that.
fn limit(text: &str) -> String {
    if text.contains("memory_limit") {
        return "there is not enough memory for this query: use a shorter time range or fewer attributes, or retry".to_owned();
    }
    let shortened = text.split_once(" (").and_then(|(before, rest)| {
        let (setting, after) = rest.split_once(')')?;
        setting.contains('_').then(|| format!("{before}{after}"))
    });
    shortened.unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn customers_see_their_mistakes_but_no_nodes_or_settings() {
        let customer = Frame {
            has_tenants: true,
            ..Frame::default()
        };
        let node = "generator-1 did not respond";
        for (error, want) in [
            (QueryError::Incomplete(node.to_owned()), UNAVAILABLE),
            (
                QueryError::Limit("too long (query_frontend.x): shorten it".to_owned()),
                "too long: shorten it",
            ),
            (
                QueryError::parameter("step", "not (a_b)"),
                "step: not (a_b)",
            ),
        ] {
            assert_eq!(failure(&customer, &error), want);
            assert_eq!(failure(&Frame::default(), &error), error.to_string());
        }
        assert_eq!(partial(&Frame::default(), node.to_owned(), None), node);
        assert_eq!(partial(&customer, node.to_owned(), None), UNAVAILABLE);
        assert_eq!(partial(&customer, "cut".to_owned(), Some("cut")), "cut");
        assert_eq!(
            partial(&customer, format!("{node}; cut"), Some("cut")),
            format!("{UNAVAILABLE}; cut")
        );
    }
}
