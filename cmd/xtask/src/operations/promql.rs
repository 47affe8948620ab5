//! Finds the names of metrics in a PromQL expression, without a full parser.
//!
//! A name is an identifier outside braces, brackets, quotes and lists of labels that is not a
//! function, aggregation or keyword. Grafana's variables are ignored.

use regex::Regex;

/// Keywords and aggregations that can occur without a following parenthesis.
const KEYWORDS: [&str; 30] = [
    "and",
    "atan2",
    "avg",
    "bool",
    "bottomk",
    "count",
    "count_values",
    "end",
    "group",
    "group_left",
    "group_right",
    "inf",
    "limit_ratio",
    "limitk",
    "max",
    "min",
    "nan",
    "offset",
    "or",
    "quantile",
    "start",
    "stddev",
    "stdvar",
    "sum",
    "topk",
    "unless",
    "Inf",
    "NaN",
    "INF",
    "NAN",
];

/// A string in any of the three kinds of quotes.
const STRING: &str = r#""(\\.|[^"\\])*"|'(\\.|[^'\\])*'|`[^`]*`"#;

/// The tokens that can contain letters. The first alternative that matches counts.
const TOKEN: &str = r"(?x)
      STRING
    | \{ (STRING | [^}])* \}        # matchers, or the name of a variable
    | \[ [^\]]* \]                  # a range
    | \# .*                         # a comment
    | \$ [\w:]*                     # a variable
    | [0-9.] [0-9a-zA-Z.]*          # a number or a duration
    | (by | without | on | ignoring | group_left | group_right) \s* \( [^)]* \)
    | [\w:]+ \s* \(                 # a function
    | (?<name> [\w:]+ )
";

/// Splits expressions into tokens.
pub(super) struct Scanner(Regex);

impl Scanner {
    pub(super) fn new() -> Result<Self, regex::Error> {
        Regex::new(&TOKEN.replace("STRING", STRING)).map(Self)
    }

    /// Returns the names of metrics in `expression`, in order.
    pub(super) fn metric_names<'a>(&self, expression: &'a str) -> Vec<&'a str> {
        let tokens = self.0.captures_iter(without_label(expression));
        let names = tokens.filter_map(|token| Some(token.name("name")?.as_str()));
        names.filter(|name| !KEYWORDS.contains(name)).collect()
    }
}

/// Removes the last argument of Grafana's `label_values(selector, label)`, which is a label.
fn without_label(expression: &str) -> &str {
    if !expression.trim_start().starts_with("label_values(") {
        return expression;
    }
    expression.rsplit_once(',').map_or("", |(query, _)| query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_metrics_are_found() {
        let scanner = Scanner::new().unwrap();
        for (expression, want) in [
            ("up", &["up"][..]),
            (
                "sum by (a, b) (rate(x_total{c=\"}d\", e=~'f'}[5m])) > 1e3",
                &["x_total"],
            ),
            ("a / on (tenant) group_left () b offset 5m", &["a", "b"]),
            (
                "a and on(x) b or c unless d > bool inf",
                &["a", "b", "c", "d"],
            ),
            (
                "histogram_quantile(.9, sum(rate(x_bucket[$__rate_interval])) by (le))",
                &["x_bucket"],
            ),
            ("topk(5, a{$$__tags}) + ${var:regex} + $other", &["a"]),
            ("label_replace(a, \"b\", \"\\\"$1\", \"c\", `d`)", &["a"]),
            ("label_values(a{b=\"c\"}, d)", &["a"]),
            ("label_values(d)", &[]),
            ("job:a:rate5m # b\n+ c @ start()", &["job:a:rate5m", "c"]),
            ("max(a) without (b) == 0x1F", &["a"]),
            ("{__name__=\"a\"}", &[]),
        ] {
            assert_eq!(scanner.metric_names(expression), want, "{expression}");
        }
    }
}
