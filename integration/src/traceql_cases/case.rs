//! A recorded request with its answer.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::recorded_time::RecordedTime;

/// A recorded request with its answer.
#[derive(Clone, Debug)]
pub struct Case {
    /// The group and a number, such as `filter-062`.
    pub id: String,
    content: Value,
}

/// How the answer of a case is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgment {
    /// Equal to the recorded answer.
    Exact,
    /// For `compare()`: equal counts, but the choice between equally frequent values is free.
    Ranks,
    /// The sum of all values is within 25 %, because the recorded answer is calculated from a sample.
    Sampled,
    /// The status, and that the answer is a part of the answer without `maxSeries`.
    Subset,
    /// Only the status: no right answer is recorded.
    Status,
}

impl Case {
    /// Reads all cases below a directory, in the order of their ids.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn read_all(directory: &Path) -> anyhow::Result<Vec<Self>> {
        let mut cases = Vec::new();
        for group in directory.read_dir().context("no cases")? {
            for file in group?.path().read_dir()? {
                let path = file?.path();
                cases.push(Self::read(&path).with_context(|| path.display().to_string())?);
            }
        }
        cases.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(cases)
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        let mut text = String::new();
        let mut file = File::open(path)?;
        match path.extension().is_some_and(|extension| extension == "gz") {
            true => GzDecoder::new(file).read_to_string(&mut text)?,
            false => file.read_to_string(&mut text)?,
        };
        let content: Value = serde_json::from_str(&text)?;
        let id = content["id"].as_str().context("no id")?.to_owned();
        Ok(Self { id, content })
    }

    /// Returns whether the case is a gRPC call.
    #[must_use]
    pub fn is_grpc(&self) -> bool {
        self.content.get("grpc").is_some()
    }

    /// Returns the recorded gRPC call.
    pub(super) fn call(&self) -> &Value {
        &self.content["grpc"]
    }

    /// Returns the last message of the response to the gRPC call.
    pub(super) fn last_message(&self) -> Value {
        match &self.content["answer"] {
            Value::Array(messages) => messages.last().cloned().unwrap_or_default(),
            message => message.clone(),
        }
    }

    /// Returns the name of the gRPC status if the call failed.
    pub(super) fn grpc_error(&self) -> Option<&str> {
        self.content["error"]["code"].as_str()
    }

    /// Returns the case with an answer over HTTP.
    pub(super) fn over_http(&self, path: &str, body: Value) -> Self {
        let mut case = self.clone();
        case.content["request"]["path"] = path.into();
        case.content["answer"] = json!({"status": 200, "body": body});
        case
    }

    /// Returns the part of the id before the number.
    #[must_use]
    pub fn group(&self) -> &str {
        self.id.split_once('-').map_or("", |(group, _)| group)
    }

    /// Returns whether the recording server kept only server spans and spans without parent.
    #[must_use]
    pub fn has_only_server_spans(&self) -> bool {
        self.content["settings"]["filter_server_spans"] == true
    }

    /// Returns the HTTP method.
    #[must_use]
    pub fn method(&self) -> &str {
        self.content["request"]["method"].as_str().unwrap_or("GET")
    }

    /// Returns the path of the URL.
    #[must_use]
    pub fn path(&self) -> &str {
        self.content["request"]["path"].as_str().unwrap_or_default()
    }

    /// Returns the content of `X-Scope-OrgID`.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        self.content["request"]["tenant"].as_str()
    }

    /// Returns the query.
    #[must_use]
    pub fn query(&self) -> &str {
        let parameters = match self.is_grpc() {
            true => &self.content["grpc"]["request"],
            false => &self.content["request"]["params"],
        };
        let names = ["q", "query", "Query"];
        let query = names.iter().find_map(|name| parameters.get(name));
        query.and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a parameter of the URL.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.content["request"]["params"][name].as_str()
    }

    /// Returns the parameters of the URL, with the times of the replay.
    ///
    /// # Errors
    ///
    /// If one has an invalid time.
    pub fn parameters(&self, time: RecordedTime) -> anyhow::Result<Vec<(String, String)>> {
        let parameters = self.content["request"]["params"].as_object();
        parameters
            .into_iter()
            .flatten()
            .map(|(name, value)| {
                let value = value.as_str().unwrap_or_default();
                Ok((name.clone(), time.fill(value)?))
            })
            .collect()
    }

    /// Returns the recorded status.
    #[must_use]
    pub fn status(&self) -> u64 {
        self.content["answer"]["status"].as_u64().unwrap_or(0)
    }

    /// Returns the right text of a response that is not JSON.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.content["answer"]["text"].as_str()
    }

    /// Returns the right JSON: the recorded one, unless it is wrong and the right one is known.
    #[must_use]
    pub fn body(&self) -> &Value {
        let right = &self.content["right"]["body"];
        match right.is_null() {
            true => &self.content["answer"]["body"],
            false => right,
        }
    }

    /// Returns the right values by the name of the span, for a query `by (name)`.
    #[must_use]
    pub fn values_by_name(&self) -> Option<&Value> {
        self.content["right"].get("values_by_name")
    }

    /// Returns whether recorded counts of `compare()` can be twice the right ones.
    #[must_use]
    pub fn has_doubled_counts(&self) -> bool {
        self.mistake()
            .is_some_and(|mistake| mistake.contains("halve"))
    }

    /// Returns whether and how exemplars are judged: `any`, `exact` or not at all.
    #[must_use]
    pub fn exemplars(&self) -> Option<&str> {
        self.content["exemplars"].as_str()
    }

    /// Returns how the answer is judged.
    #[must_use]
    pub fn judgment(&self) -> Judgment {
        let has_right = self.content.get("right").is_some() || self.has_doubled_counts();
        // Later versions of TraceQL accept more calculations, and more ways to combine stages.
        let is_later_syntax = matches!(
            self.id.as_str(),
            "pipe-004" | "pipe-020" | "second-010" | "second-018" | "second-020" | "second-021"
        );
        if is_later_syntax || self.mistake().is_some() && !has_right {
            return Judgment::Status;
        }
        let is_sampled = ["sample=true", "sample=0."]
            .iter()
            .any(|hint| self.query().contains(hint));
        match self.content["compare"].as_str() {
            Some("totals") => Judgment::Ranks,
            Some("shape") => Judgment::Subset,
            Some("approximate") => Judgment::Sampled,
            // A sample contains other spans, so other series can be the largest ones.
            _ if is_sampled && self.query().contains("topk") => Judgment::Status,
            _ if is_sampled => Judgment::Sampled,
            _ => Judgment::Exact,
        }
    }

    fn mistake(&self) -> Option<&str> {
        self.content["tempo_is_wrong"].as_str()
    }
}
