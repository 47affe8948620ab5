//! `/api/search`, and the names and values of tags, for autocompletion in query editors.

use std::collections::BTreeSet;

use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use query_syntax::ast::{Attribute, Field, Intrinsic, Scope};
use scheduler::Stopped;
use serde::Serialize;
use serde::ser::{SerializeMap as _, Serializer as _};
use serde_json::{Serializer, Value, json, to_writer};
use traceql::results::SearchResult;

use super::error::QueryError;
use super::parameters::Parameters;
use super::questions::SearchQuestion;
use super::questions::tags::{
    DEFAULT_TAG_VALUES, TagNames, TagNamesQuestion, TagValue, TagValuesQuestion,
};
use super::span_queries::incomplete;
use super::{ApiRequest, HttpResult, TraceqlApi, result_json, with_notice};
use crate::config::SearchConfig;

/// The number of spans for each trace if the request does not say it.
const DEFAULT_SPANS: usize = 3;

/// The name of the scope of fields that are not attributes.
const INTRINSIC: &str = "intrinsic";

/// The fields that Grafana's editor offers.
const INTRINSICS: [&str; 25] = [
    "duration",
    "event:name",
    "event:timeSinceStart",
    "instrumentation:name",
    "instrumentation:version",
    "kind",
    "link:spanID",
    "link:traceID",
    "name",
    "rootName",
    "rootServiceName",
    "span:duration",
    "span:id",
    "span:kind",
    "span:name",
    "span:parentID",
    "span:status",
    "span:statusMessage",
    "status",
    "statusMessage",
    "trace:duration",
    "trace:id",
    "trace:rootName",
    "trace:rootService",
    "traceDuration",
];

const STATUSES: [&str; 3] = ["error", "ok", "unset"];
const KINDS: [&str; 6] = [
    "client",
    "consumer",
    "internal",
    "producer",
    "server",
    "unspecified",
];

/// The name in a path that ends with `{name}/values`. Grafana does not escape slashes in it.
pub(super) struct TagName(String);

/// A list, with the reasons why it is not complete.
pub(super) type Listed<T> = Result<(T, Option<String>), QueryError>;

#[derive(Serialize)]
struct ScopeJson {
    name: String,
    tags: BTreeSet<String>,
}

impl FromRequestParts<TraceqlApi> for TagName {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, api: &TraceqlApi) -> Result<Self, Response> {
        let rest = Path::<String>::from_request_parts(parts, api).await;
        let rest = rest.map_err(IntoResponse::into_response)?;
        let name = rest.strip_suffix("/values");
        name.map(|name| Self(name.to_owned()))
            .ok_or_else(|| StatusCode::NOT_FOUND.into_response())
    }
}

impl ApiRequest {
    /// Searches traces. Without stored spans there are none.
    pub(super) async fn traces(&self) -> Listed<SearchResult> {
        let limits = &self.queries.limits().search;
        let traces = self
            .parameters
            .number("limit", limits.default_result_limit)?;
        let spans = self.parameters.number("spss", DEFAULT_SPANS)?;
        // Tempo accepts 0 for this setting. Here it means the default limit.
        let most = match limits.max_result_limit {
            0 => SearchConfig::default().max_result_limit,
            limit => limit,
        };
        let question = SearchQuestion {
            query: search_query(&self.parameters)?,
            times: self.parameters.seconds()?,
            traces: traces.min(most),
            spans: spans.min(limits.max_spans_per_span_set),
        };
        self.queries.check_query(&question.query)?;
        if !self.has_spans() {
            // An invalid query is an error for a tenant without stored spans, too.
            query_syntax::parse(&question.query)?;
            return Ok((SearchResult::default(), None));
        }
        let answer = self.queries.ask(&self.tenants, question).await?;
        let (found, mut problems) = (answer.part.finish(&answer.plan), answer.problems);
        // A client knows its own limit, but not that of the settings.
        if traces > most && found.traces.len() == most {
            problems.push(format!(
                "the list is cut at {most} traces (query_frontend.search.max_result_limit)"
            ));
        }
        Ok((found, incomplete(problems)))
    }

    /// Returns the names of attributes without their scopes.
    pub(super) async fn tag_names(&self) -> Listed<BTreeSet<String>> {
        let (scopes, incomplete) = self.scoped_tag_names().await?;
        let is_asked_for_intrinsics = scopes.len() == 1 && scopes.contains_key(INTRINSIC);
        let scopes = scopes.into_iter();
        let scopes = scopes.filter(|(scope, _)| scope != INTRINSIC || is_asked_for_intrinsics);
        Ok((scopes.flat_map(|(_, names)| names).collect(), incomplete))
    }

    /// Returns the names of attributes by scope.
    pub(super) async fn scoped_tag_names(&self) -> Listed<TagNames> {
        let wanted = self
            .parameters
            .get("scope")
            .filter(|scope| *scope != "none");
        if let Some(scope) = wanted.filter(|scope| *scope != INTRINSIC)
            && Scope::from_name(scope).is_none()
        {
            let scopes = Scope::ALL.map(Scope::name).join(", ");
            let expected = format!("{scopes} or {INTRINSIC}");
            return Err(QueryError::not_accepted("scope", scope, &expected));
        }
        let (mut names, mut problems) = (TagNames::new(), Vec::new());
        if self.has_spans() && wanted != Some(INTRINSIC) {
            let times = self.parameters.seconds()?;
            let query = self.parameters.query().to_owned();
            self.queries.check_query(&query)?;
            let ask = |query| {
                self.queries
                    .ask(&self.tenants, TagNamesQuestion { query, times })
            };
            let answer = match ask(query.clone()).await {
                // A filter needs the columns of all attributes. Too many names help an editor more than an error.
                Err(QueryError::Stopped(Stopped::TooLarge { .. })) if !query.is_empty() => {
                    ask(String::new()).await?
                }
                answer => answer?,
            };
            (names, problems) = (answer.part, answer.problems);
        }
        let limit = self.parameters.number("limit", usize::MAX)?;
        let is_wanted = |scope: &str| wanted.is_none_or(|wanted| wanted == scope);
        if names
            .iter()
            .any(|(scope, names)| is_wanted(scope) && names.len() > limit)
        {
            problems.push(cut_at(limit));
        }
        for names in names.values_mut() {
            *names = std::mem::take(names).into_iter().take(limit).collect();
        }
        let intrinsics = INTRINSICS.map(str::to_owned).into();
        names.insert(INTRINSIC.to_owned(), intrinsics);
        names.retain(|scope, _| is_wanted(scope));
        Ok((names, incomplete(problems)))
    }

    /// Returns the values of an attribute as text. Its name has no scope.
    pub(super) async fn tag_values(&self, name: &str) -> Listed<BTreeSet<String>> {
        let attribute = match Attribute::parse(name) {
            Ok(attribute) if matches!(attribute.field, Field::Intrinsic(_)) => name.to_owned(),
            _ if name == "service.name" => format!("resource.{name}"),
            // The name is quoted, because spaces and operators would end it.
            _ => format!(".{}", Value::String(name.to_owned())),
        };
        let (values, incomplete) = self.typed_tag_values(&attribute).await?;
        Ok((
            values.into_iter().map(|tag| tag.value).collect(),
            incomplete,
        ))
    }

    /// Returns the values of an attribute, whose name has a scope as in a query.
    pub(super) async fn typed_tag_values(&self, attribute: &str) -> Listed<Vec<TagValue>> {
        let keywords = |words: &[&str]| {
            let keyword = |word: &&str| TagValue {
                kind: "keyword".to_owned(),
                value: (*word).to_owned(),
            };
            Ok((words.iter().map(keyword).collect(), None))
        };
        match Attribute::parse(attribute)?.field {
            Field::Intrinsic(Intrinsic::Status) => return keywords(&STATUSES),
            Field::Intrinsic(Intrinsic::Kind) => return keywords(&KINDS),
            // These fields have too many distinct values for autocompletion.
            Field::Intrinsic(
                Intrinsic::Duration
                | Intrinsic::SpanId
                | Intrinsic::ParentId
                | Intrinsic::ChildCount
                | Intrinsic::TraceDuration
                | Intrinsic::TraceId
                | Intrinsic::NestedSetLeft
                | Intrinsic::NestedSetRight
                | Intrinsic::NestedSetParent
                | Intrinsic::EventTimeSinceStart
                | Intrinsic::LinkTraceId
                | Intrinsic::LinkSpanId,
            ) => return Ok((Vec::new(), None)),
            _ if !self.has_spans() => return Ok((Vec::new(), None)),
            _ => {}
        }
        let limit = self.parameters.number("limit", DEFAULT_TAG_VALUES)?;
        let question = TagValuesQuestion {
            limit,
            attribute: attribute.to_owned(),
            query: self.parameters.query().to_owned(),
            times: self.parameters.seconds()?,
        };
        self.queries.check_query(&question.query)?;
        let mut answer = self.queries.ask(&self.tenants, question).await?;
        if answer.part.len() > limit {
            answer.problems.push(cut_at(limit));
        }
        Ok((
            answer.part.into_iter().take(limit).collect(),
            incomplete(answer.problems),
        ))
    }

    /// Responds with a list of tags in a field.
    fn tags_json(
        &self,
        field: &'static str,
        (tags, incomplete): (impl Serialize + Send + 'static, Option<String>),
    ) -> Response {
        // Tempo's response has no other field for an incomplete result.
        let metrics = incomplete
            .as_ref()
            .map_or(json!({}), |_| json!({"completedJobs": 1, "totalJobs": 2}));
        let response = self.json(move |out| {
            let mut serializer = Serializer::new(out);
            let mut object = serializer.serialize_map(None)?;
            object.serialize_entry(field, &tags)?;
            object.serialize_entry("metrics", &metrics)?;
            object.end()
        });
        with_notice(response, incomplete.as_deref())
    }
}

fn cut_at(limit: usize) -> String {
    format!("the list is cut at {limit} entries: raise the parameter limit, or add a filter")
}

pub(super) async fn search(request: ApiRequest) -> HttpResult {
    let (traces, incomplete) = request.traces().await?;
    let is_complete = incomplete.is_none();
    let response =
        request.json(move |out| to_writer(out, &result_json::search(&traces, is_complete)));
    Ok(with_notice(response, incomplete.as_deref()))
}

/// Returns the query of a search. Older clients send `tags`, `minDuration` and `maxDuration` instead.
fn search_query(parameters: &Parameters) -> Result<String, QueryError> {
    let query = parameters.query();
    if !query.is_empty() {
        return Ok(query.to_owned());
    }
    let mut conditions = Vec::new();
    let in_url = tags(parameters.get("tags").unwrap_or_default())?;
    for (key, value) in in_url.iter().chain(&parameters.tags) {
        conditions.push(query_syntax::tag_condition(key, value));
    }
    for (name, operator) in [("minDuration", ">="), ("maxDuration", "<=")] {
        if let Some(text) = parameters.get(name) {
            let duration = settings::duration::parse(text);
            let duration =
                duration.map_err(|error| QueryError::parameter(name, error.to_string()))?;
            conditions.push(format!("duration {operator} {}ns", duration.as_nanos()));
        }
    }
    Ok(format!("{{ {} }}", conditions.join(" && ")))
}

/// Reads pairs such as `http.method=GET name="a b"`.
fn tags(text: &str) -> Result<Vec<(String, String)>, QueryError> {
    let malformed = || QueryError::parameter("tags", "expected pairs such as `name=value`");
    let mut pairs = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=').ok_or_else(malformed)?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or_else(malformed)?,
            None => after.split_once(' ').unwrap_or((after, "")),
        };
        pairs.push((key.trim().to_owned(), value.to_owned()));
        rest = after.trim();
    }
    Ok(pairs)
}

/// `/api/search/tags`: the names of all attributes.
pub(super) async fn tag_names(request: ApiRequest) -> HttpResult {
    let names = request.tag_names().await?;
    Ok(request.tags_json("tagNames", names))
}

/// `/api/v2/search/tags`: the names of all attributes by scope.
pub(super) async fn scoped_tag_names(request: ApiRequest) -> HttpResult {
    let (scopes, incomplete) = request.scoped_tag_names().await?;
    let scopes = Vec::from_iter(
        scopes
            .into_iter()
            .map(|(name, tags)| ScopeJson { name, tags }),
    );
    Ok(request.tags_json("scopes", (scopes, incomplete)))
}

/// `/api/search/tag/{name}/values`: the values as text.
pub(super) async fn tag_values(TagName(name): TagName, request: ApiRequest) -> HttpResult {
    let values = request.tag_values(&name).await?;
    Ok(request.tags_json("tagValues", values))
}

/// `/api/v2/search/tag/{name}/values`: the values with their types. The name has a scope, as in a query.
pub(super) async fn typed_tag_values(TagName(name): TagName, request: ApiRequest) -> HttpResult {
    let values = request.typed_tag_values(&name).await?;
    Ok(request.tags_json("tagValues", values))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_over_grpc_can_contain_any_character() {
        for (key, value, want) in [
            ("sql", r#"SELECT "id""#, r#"{ (."sql" = "SELECT \"id\"") }"#),
            (" a=b", r"c:\", r#"{ (." a=b" = "c:\\") }"#),
            (r#"a"b"#, "c", r#"{ (."a\"b" = "c") }"#),
        ] {
            let request = proto::tempopb::SearchRequest {
                tags: [(key.to_owned(), value.to_owned())].into(),
                ..Default::default()
            };
            let query = search_query(&request.into()).unwrap();
            assert_eq!(query, want);
            query_syntax::parse(&query).unwrap();
        }
    }

    #[test]
    fn a_search_by_tags_becomes_a_query() {
        for (url, want) in [
            ("/", "{  }"),
            ("/?q={name=\"a\"}", "{name=\"a\"}"),
            (
                "/?tags=http.method%3DGET%20name%3D%22a%20b%22&minDuration=100ms",
                r#"{ (."http.method" = "GET") && (."name" = "a b" || name = "a b") && duration >= 100000000ns }"#,
            ),
        ] {
            let url = url
                .replace('{', "%7B")
                .replace('}', "%7D")
                .replace('"', "%22");
            let parameters = Parameters::of(&url.parse().unwrap()).unwrap();
            let query = search_query(&parameters).unwrap();
            assert_eq!(query, want);
            query_syntax::parse(&query).unwrap();
        }
    }
}
