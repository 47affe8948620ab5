//! Opens a dashboard as Grafana does: resolves its variables, then runs the queries of its panels.
//!
//! <https://grafana.com/docs/grafana/latest/datasources/prometheus/template-variables/>

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context as _, bail, ensure};
use regex::{Captures, Regex};
use serde_json::Value;
use spanmill_integration::Prometheus;
use spanmill_integration::prometheus::Series;

use super::operations;

/// `$name` or `${name}`.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\$(\w+)|\$\{(\w+)\}").unwrap());
/// A label in a legend or in a link.
static LABEL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{(\w+)\}\}|__field\.labels\.(\w+)").unwrap());

/// A dashboard whose variables have values.
pub(super) struct Dashboard<'a> {
    prometheus: &'a Prometheus,
    model: Value,
    /// The text that replaces each variable.
    variables: BTreeMap<String, String>,
    options: BTreeMap<String, Vec<String>>,
    /// The end of the time range, in seconds since the Unix epoch.
    now: f64,
}

/// Returns the model of a dashboard in `operations/grafana/dashboards`.
pub(super) fn model(name: &str) -> anyhow::Result<Value> {
    let file = operations(&format!("grafana/dashboards/spanmill-{name}.json"));
    Ok(serde_json::from_slice(&std::fs::read(file)?)?)
}

impl<'a> Dashboard<'a> {
    /// Opens a dashboard with some variables `selected`. The others have their defaults.
    pub(super) async fn open(
        prometheus: &'a Prometheus,
        model: &Value,
        selected: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let windows = ["__range", "__rate_interval"].map(|name| (name.into(), "5m".into()));
        let mut dashboard = Self {
            prometheus,
            model: model.clone(),
            variables: windows.into(),
            options: BTreeMap::new(),
            now: prometheus.value("vector(time())", None).await?,
        };
        for variable in list(&model["templating"]["list"]) {
            let name = text(&variable["name"]);
            let options = dashboard.options_of(variable).await;
            let Some(options) = options.with_context(|| format!("${name}"))? else {
                continue;
            };
            let selected = selected.iter().find(|(selected, _)| *selected == name);
            let value = value_of(variable, &options, selected.map(|(_, value)| *value));
            let value = value.with_context(|| format!("${name} has the options {options:?}"))?;
            dashboard.variables.insert(name.into(), value);
            dashboard.options.insert(name.into(), options);
        }
        Ok(dashboard)
    }

    /// Returns the options of a variable.
    pub(super) fn options(&self, variable: &str) -> &[String] {
        &self.options[variable]
    }

    /// Checks that each query has a number above 0, and the labels that its panel uses. In the
    /// panels `zeros`, any number is enough.
    pub(super) async fn check_every_query(&self, zeros: &[&str]) -> anyhow::Result<()> {
        for panel in list(&self.model["panels"]) {
            let title = text(&panel["title"]);
            for target in list(&panel["targets"]) {
                let query = self.expanded(&target["expr"]);
                let found = self.results(target).await?;
                // This processor is off by default. Its panel has a test of its own.
                if query.contains("traces_problem") {
                    continue;
                }
                let mut values = found.iter().flat_map(|series| &series.values);
                let is_enough = |value: f64| value > 0.0 || zeros.contains(&title);
                ensure!(
                    values.any(|(_, value)| value.is_finite() && is_enough(*value)),
                    "{title}: {query} gives {found:?}"
                );
                for label in labels_used(panel, target) {
                    ensure!(
                        found.iter().all(|it| it.labels.contains_key(&label)),
                        "{title}: {query} has no label {label}: {found:?}"
                    );
                }
            }
        }
        Ok(())
    }

    /// Returns the result of a query, by the title of its panel and its id.
    pub(super) async fn query(&self, title: &str, id: &str) -> anyhow::Result<Vec<Series>> {
        self.results(self.target(title, |target| target["refId"] == id)?)
            .await
    }

    /// Returns a column of a table, by the values of the other labels, joined by spaces.
    pub(super) async fn column(
        &self,
        title: &str,
        column: &str,
    ) -> anyhow::Result<BTreeMap<String, f64>> {
        let mut renamed = column_titles(self.panel(title)?);
        let field = renamed.find(|(_, title)| *title == column);
        let (field, _) = field.with_context(|| format!("{title} has no column {column}"))?;
        let id = field.strip_prefix("Value #").unwrap_or("A");
        Ok(by_labels(self.query(title, id).await?))
    }

    /// Returns the values of the exemplars in a panel.
    pub(super) async fn exemplars(&self, title: &str) -> anyhow::Result<Vec<f64>> {
        let target = self.target(title, |target| target["exemplar"] == true)?;
        let query = self.expanded(&target["expr"]);
        let found = self.prometheus.query_exemplars(&query, (0.0, 4e9)).await?;
        Ok(found.iter().map(|exemplar| exemplar.value).collect())
    }

    fn panel(&self, title: &str) -> anyhow::Result<&Value> {
        list(&self.model["panels"])
            .find(|panel| panel["title"] == title && panel["type"] != "row")
            .with_context(|| format!("no panel {title}"))
    }

    fn target(&self, title: &str, is_it: impl Fn(&Value) -> bool) -> anyhow::Result<&Value> {
        let found = list(&self.panel(title)?["targets"]).find(|target| is_it(target));
        found.with_context(|| format!("no such query in {title}"))
    }

    async fn results(&self, target: &Value) -> anyhow::Result<Vec<Series>> {
        let query = self.expanded(&target["expr"]);
        if target["instant"] == true {
            return self.prometheus.query(&query, Some(self.now)).await;
        }
        let range = (self.now - 10.0, self.now);
        self.prometheus.query_range(&query, range, 5.0).await
    }

    /// Replaces variables. Like Grafana, it leaves unknown ones, such as `$1`.
    fn expanded(&self, query: &Value) -> String {
        let value = |found: &Captures<'_>| {
            let value = self.variables.get(group(found));
            value.map_or(&found[0], String::as_str).to_owned()
        };
        VARIABLE.replace_all(text(query), value).into_owned()
    }

    /// Returns the options of a variable, or `None` if queries do not use it.
    async fn options_of(&self, variable: &Value) -> anyhow::Result<Option<Vec<String>>> {
        let query = self.expanded(&variable["query"]);
        let found = match text(&variable["type"]) {
            "datasource" | "adhoc" => return Ok(None),
            "constant" => vec![query],
            "custom" => {
                let values = query.split(',').filter_map(|it| it.split(" : ").last());
                values.map(str::to_owned).collect()
            }
            _ => self.variable_query(&query).await?,
        };
        let pattern = variable["regex"].as_str().unwrap_or("/(.*)/");
        let pattern = Regex::new(pattern.trim_matches('/'))?;
        let matches = found.iter().filter_map(|option| pattern.captures(option));
        let mut options: Vec<_> = matches.map(|found| found[1].to_owned()).collect();
        options.sort();
        options.dedup();
        Ok(Some(options))
    }

    async fn variable_query(&self, query: &str) -> anyhow::Result<Vec<String>> {
        let call = query.strip_suffix(')').and_then(|it| it.split_once('('));
        match call.filter(|_| !query.contains('\n')) {
            Some(("label_values", arguments)) => {
                let (selector, label) = arguments.rsplit_once(", ").context("no label")?;
                self.prometheus.label_values(selector, label).await
            }
            Some(("query_result", query)) => {
                let found = self.prometheus.query(query, Some(self.now)).await?;
                let lines = found.iter().map(|series| {
                    let labels = series.labels.iter();
                    let labels: Vec<_> = labels.map(|(k, v)| format!("{k}=\"{v}\"")).collect();
                    let (time, value) = series.values[0];
                    format!("{{{}}} {value} {time}", labels.join(", "))
                });
                Ok(lines.collect())
            }
            _ => bail!("Grafana does not understand {query}"),
        }
    }
}

/// Returns the last value of each series, by the values of its labels, joined by spaces.
pub(super) fn by_labels(found: Vec<Series>) -> BTreeMap<String, f64> {
    let rows = found.into_iter().map(|mut series| {
        series.labels.remove("__name__");
        let labels: Vec<_> = series.labels.into_values().collect();
        (labels.join(" "), series.values.last().unwrap().1)
    });
    rows.collect()
}

/// Returns the text that replaces a variable, or `None` if it has no such option.
fn value_of(variable: &Value, options: &[String], selected: Option<&str>) -> Option<String> {
    let is_pattern = variable["multi"] == true;
    let current: Vec<_> = list(&variable["current"]["value"]).map(text).collect();
    let values = match (selected, current.as_slice()) {
        (Some(value), _) => vec![value],
        (None, []) => vec![options.first()?.as_str()],
        (None, ["$__all"]) => match variable["allValue"].as_str() {
            Some(pattern) => return Some(pattern.into()),
            None => options.iter().map(String::as_str).collect(),
        },
        (None, _) => current,
    };
    let exists = |value: &&str| options.iter().any(|option| option == value);
    if values.is_empty() || !values.iter().all(exists) {
        return None;
    }
    let escaped = values.iter().map(|it| it.replace('.', r"\\."));
    Some(match is_pattern {
        true => format!("({})", escaped.collect::<Vec<_>>().join("|")),
        false => values[0].into(),
    })
}

/// Returns the labels that legends, links and columns take from the result of a query.
fn labels_used(panel: &Value, target: &Value) -> Vec<String> {
    let texts = format!("{} {}", target["legendFormat"], panel["fieldConfig"]);
    let named = LABEL.captures_iter(&texts).map(|it| group(&it).to_owned());
    let columns = column_titles(panel).map(|(field, _)| field.clone());
    let columns = columns.filter(|field| !field.starts_with("Value"));
    named.chain(columns).collect()
}

/// Returns the fields of a table with the titles of their columns.
fn column_titles(panel: &Value) -> impl Iterator<Item = (&String, &Value)> {
    list(&panel["transformations"])
        .filter_map(|it| it["options"]["renameByName"].as_object())
        .flatten()
}

/// Returns the one of two alternative groups that matched.
fn group<'t>(found: &Captures<'t>) -> &'t str {
    found.get(1).or_else(|| found.get(2)).unwrap().as_str()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
