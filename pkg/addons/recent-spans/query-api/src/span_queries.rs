//! Scatter and gather: asks all generators that may have spans of a tenant, and merges their partial
//! answers.
//!
//! HTTP, gRPC, web pages and other nodes use the same functions. They block, so only jobs may call them.

mod coverage;
mod reading;
mod trace_lookup;

use std::sync::Arc;
use std::time::Duration;

use block_storage::{BlockKey, BlockStorage, Origin};
use bytes::Bytes;
use model::{Clock, TenantId};
use overrides::Overrides;
use overrides::Processor;
use scheduler::{JobClass, Scheduler, Stopped};
use serde::{Deserialize, Serialize};
use span_store::SpanStore;
use tokio::time::timeout;
use tonic::Status;
use traceql::ResultSet;
use traceql::limits::MalformedPart;

use self::coverage::Coverage;
use self::reading::Runners;
use super::error::QueryError;
use super::questions::{AnyQuestion, MetricsQuestion, Question};
use super::to_json;
use crate::OtherGenerators;
use crate::config::QueryFrontendConfig;

/// The part of the time limit after which the answer of other nodes counts as missing.
const NODE_SHARE: u32 = 2;

/// Expired spans are deleted with a delay. A query over the whole retention should not complain.
const RETENTION_TOLERANCE: Duration = Duration::from_secs(300);

/// The time that a request may take to arrive. A query over exactly the retention keeps its time range.
const REQUEST_DELAY: Duration = Duration::from_secs(1);

/// Runs queries over the recent spans of tenants. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct SpanQueries(Arc<Dependencies>, Arc<Runners>);

/// What queries need.
#[derive(Debug)]
pub struct Dependencies {
    /// The spans on this node; `None` if it is not a generator.
    pub store: Option<Arc<SpanStore>>,
    /// `None` without object storage.
    pub block_storage: Option<Arc<BlockStorage>>,
    /// `None` outside a cluster.
    pub cluster: Option<Box<dyn OtherGenerators>>,
    /// The settings of tenants.
    pub overrides: Overrides,
    /// The limits of queries.
    pub limits: QueryFrontendConfig,
    /// Runs the reading of spans.
    pub scheduler: Scheduler,
    /// The source of the present time.
    pub clock: Clock,
}

/// The merged answer to a question.
#[derive(Debug)]
pub struct Answer<Q: Question> {
    /// The prepared question, which finishes the part.
    pub plan: Arc<Q::Plan>,
    /// The merged parts of all nodes.
    pub part: Q::Part,
    /// Why the answer is not complete: nodes without a response, damaged files and lost spans.
    pub problems: Vec<String>,
    /// The blocks that were searched for a disk-only question.
    searched: Vec<BlockKey>,
    coverage: Coverage,
}

/// The result of a metrics query.
#[derive(Clone, Debug, Default)]
pub struct MetricsAnswer {
    /// The series.
    pub result: ResultSet,
    /// Why the result is not complete.
    pub incomplete: Option<String>,
    /// The reasons among these that make its values wrong: stored spans that could not be read.
    pub(super) unread: Vec<String>,
}

/// A trace, which can lack spans.
#[derive(Clone, Debug, Default)]
pub struct TraceAnswer {
    /// An encoded OTLP `TracesData`. Empty if there are no spans.
    pub trace: Vec<u8>,
    /// Why spans can be missing.
    pub incomplete: Option<String>,
    /// Whether some of them are still stored, so that a retry can find them.
    pub has_unread_spans: bool,
}

/// A question to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeQuestion {
    tenant: String,
    question: AnyQuestion,
}

/// The first line of the response to another node. The encoded part follows.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ResponseHead {
    /// Why the query failed.
    error: Option<String>,
    /// Whether other work had the memory, so that a retry can succeed.
    #[serde(default)]
    is_out_of_memory: bool,
    /// Why the part is not complete.
    #[serde(default)]
    problems: Vec<String>,
    #[serde(default)]
    coverage: Coverage,
    /// The blocks in object storage that the part covers.
    origin: Option<Origin>,
    /// The blocks that were searched for a disk-only question.
    #[serde(default)]
    searched: Vec<BlockKey>,
}

/// The answer from the spans of one node, or from those in object storage.
struct Read<Q: Question> {
    part: Q::Part,
    /// Why the part is not complete.
    problems: Vec<String>,
    coverage: Coverage,
    /// The blocks in object storage that the part covers.
    origin: Option<Origin>,
    /// The blocks that were searched for a disk-only question.
    searched: Vec<BlockKey>,
}

impl NodeQuestion {
    /// Returns the tenant whose spans it is about.
    pub fn tenant(&self) -> &str {
        &self.tenant
    }
}

impl SpanQueries {
    /// Creates the runner of queries, with empty caches.
    pub fn new(dependencies: Dependencies) -> Self {
        let runners = Runners::new(&dependencies);
        Self(Arc::new(dependencies), Arc::new(runners))
    }

    /// Returns the limits of queries.
    pub fn limits(&self) -> &QueryFrontendConfig {
        &self.0.limits
    }

    /// Returns the present time, in nanoseconds since 1970.
    pub fn now_ns(&self) -> u64 {
        self.0.clock.unix_nanos()
    }

    /// Returns whether the spans of a tenant are stored.
    pub fn stores(&self, tenant: &TenantId) -> bool {
        let config = self.0.overrides.for_tenant(tenant);
        config.processors.contains(Processor::LocalBlocks)
    }

    /// Returns the error for a tenant whose spans are not stored.
    pub fn not_stored(&self, tenant: &TenantId) -> QueryError {
        let advice = if self
            .0
            .overrides
            .for_tenant(tenant)
            .allows(Processor::LocalBlocks)
        {
            "add `local-blocks` to `overrides.defaults.metrics_generator.processors`, or to the `processors` of this tenant"
        } else {
            "its plan does not include this"
        };
        QueryError::NotStored {
            tenant: tenant.clone(),
            advice,
        }
    }

    /// Returns how long the spans of these tenants are stored: the longest time of any of them.
    pub fn retention(&self, tenants: &[TenantId]) -> Duration {
        let retention = |tenant| {
            let storage = self.0.block_storage.as_ref();
            let in_storage = storage.and_then(|storage| storage.retention(tenant));
            in_storage.unwrap_or_else(|| self.retention_on_disk(tenant))
        };
        tenants.iter().map(retention).max().unwrap_or_default()
    }

    /// Returns how long the spans of a tenant stay on the disks of generators.
    pub(super) fn retention_on_disk(&self, tenant: &TenantId) -> Duration {
        let config = self.0.overrides.for_tenant(tenant);
        config.processor.local_blocks.complete_block_timeout
    }

    /// Returns whether a time is before all spans that are still stored.
    pub(super) fn is_expired(&self, tenants: &[TenantId], time_ns: u64) -> bool {
        let retention = self.retention(tenants) + RETENTION_TOLERANCE;
        let age = Duration::from_nanos(self.now_ns().saturating_sub(time_ns));
        age > retention
    }

    /// Runs a metrics query over the spans of some tenants.
    ///
    /// Cancel-safe: the work stops when the future is dropped.
    ///
    /// # Errors
    ///
    /// [`QueryError`], whose text is for the client.
    pub async fn metrics(
        &self,
        tenants: &[TenantId],
        mut question: MetricsQuestion,
    ) -> Result<MetricsAnswer, QueryError> {
        self.check_query(&question.query)?;
        let (start_ns, end_ns) = question.times.period();
        // A sum over several tenants is complete only within the shortest retention.
        let stored = tenants
            .iter()
            .filter(|tenant| self.stores(tenant))
            .map(std::slice::from_ref);
        let shortest = stored
            .min_by_key(|tenant| self.retention(tenant))
            .unwrap_or(tenants);
        let oldest = Duration::from_nanos(self.now_ns())
            .saturating_sub(self.retention(shortest) + REQUEST_DELAY);
        question.times = question.times.not_before(oldest.as_nanos() as u64);
        let mut answer = self.ask(tenants, question.clone()).await?;
        // This comes before the problems below are added, because they are not about stored spans.
        let unread = answer.unread();
        // A time range without any stored spans has no series, so it needs no explanation.
        if self.is_expired(shortest, start_ns) && !self.is_expired(tenants, end_ns) {
            let retention = settings::duration::format(self.retention(shortest));
            let problem = format!("spans are stored for {retention}: older ones are missing");
            answer.problems.push(problem);
        }
        for tenant in tenants.iter().filter(|tenant| !self.stores(tenant)) {
            let problem = format!("spans of the tenant {tenant} are not stored");
            answer.problems.push(problem);
        }
        let mut problems = std::mem::take(&mut answer.problems);
        let result = answer.finish(question)?;
        problems.extend(result.missing_series.clone());
        Ok(MetricsAnswer {
            result,
            unread,
            incomplete: incomplete(problems),
        })
    }

    /// Checks the length of a query.
    pub(super) fn check_query(&self, query: &str) -> Result<(), QueryError> {
        let longest = self.limits().max_query_expression_size_bytes;
        match longest > 0 && query.len() > longest {
            true => Err(QueryError::Limit(format!(
                "the query is longer than {longest} bytes \
                 (query_frontend.max_query_expression_size_bytes)"
            ))),
            false => Ok(()),
        }
    }

    /// Asks the generators that may have spans of some tenants, and merges their answers.
    ///
    /// Cancel-safe: all threads and other nodes stop when the future is dropped.
    ///
    /// # Errors
    ///
    /// [`QueryError::NotStored`] if the spans of none of the tenants are stored. Nodes without a response are
    /// no error.
    pub async fn ask<Q: Question>(
        &self,
        tenants: &[TenantId],
        question: Q,
    ) -> Result<Answer<Q>, QueryError> {
        if !tenants.iter().any(|tenant| self.stores(tenant))
            && let Some(tenant) = tenants.first()
        {
            return Err(self.not_stored(tenant));
        }
        let plan = Arc::new(question.plan()?);
        let JobClass {
            time_limit: limit,
            time_limit_name: name,
            ..
        } = self.limits().job_class();
        // The job of a web page has more time than each of its queries.
        let done = timeout(limit, self.gather(tenants, question, plan)).await;
        done.map_err(|_| Stopped::TimedOut { limit, name })?
    }

    async fn gather<Q: Question>(
        &self,
        tenants: &[TenantId],
        question: Q,
        plan: Arc<Q::Plan>,
    ) -> Result<Answer<Q>, QueryError> {
        let mut answer = Answer::<Q> {
            part: Q::empty(&plan),
            plan,
            problems: Vec::new(),
            searched: Vec::new(),
            coverage: Coverage::EMPTY,
        };
        for tenant in tenants {
            let (bounds, is_disk_only) = (question.bounds(), question.is_disk_only());
            // A generator can return or be forgotten during the reads, so this is checked before and after them.
            self.add_former_generators(&mut answer.coverage, tenant, &question);
            let here = self.read_here::<Q>(&answer.plan, bounds, tenant, is_disk_only);
            let elsewhere = self.read_elsewhere(tenant, &question, &mut answer.problems);
            let (here, mut reads) = tokio::try_join!(here, elsewhere)?;
            self.add_former_generators(&mut answer.coverage, tenant, &question);
            reads.insert(0, here);
            if !is_disk_only {
                // This cannot run beside the other reads: only their responses show which blocks are counted
                // already.
                let covered: Vec<_> = reads.iter().filter_map(|read| read.origin).collect();
                let rest = self.read_rest(&answer.plan, bounds, tenant, &covered);
                reads.extend(rest.await?);
            }
            for read in reads {
                Q::merge(&mut answer.part, read.part)?;
                answer.problems.extend(read.problems);
                answer.searched.extend(read.searched);
                answer.coverage.merge(read.coverage);
            }
        }
        answer.problems.dedup();
        Ok(answer.with_losses())
    }

    /// Asks the other generators of the cluster.
    async fn read_elsewhere<Q: Question>(
        &self,
        tenant: &TenantId,
        question: &Q,
        problems: &mut Vec<String>,
    ) -> Result<Vec<Read<Q>>, QueryError> {
        let Some(cluster) = &self.0.cluster else {
            return Ok(Vec::new());
        };
        for stopped in cluster.stopped(tenant) {
            if !self.has_copied_all(tenant, stopped.is_removed) {
                let id = stopped.id;
                problems.push(format!("{id} is stopped, so spans on its disk are missing"));
            }
        }
        let request = NodeQuestion {
            tenant: tenant.to_string(),
            question: question.clone().into_any(),
        };
        let within = self.limits().job_class().time_limit / NODE_SHARE;
        let responses = cluster.ask(&request, within).await;
        // A node that is cut off from the cluster must not report that there are no spans.
        if responses.is_empty() && self.0.store.is_none() && cluster.is_empty() {
            problems.push("this node knows no generator; see /ring".to_owned());
        }
        let mut parts = Vec::new();
        for (other, response) in responses {
            match response.and_then(|bytes| decode::<Q>(&bytes)) {
                Ok(read) => parts.push(read?),
                Err(why) => problems.push(format!("{other} did not respond: {why}")),
            }
        }
        Ok(parts)
    }

    /// Answers the question of another node.
    ///
    /// Cancel-safe: threads stop when the future is dropped.
    pub async fn answer_node(&self, request: NodeQuestion) -> Result<Bytes, Status> {
        let tenant = TenantId::parse(&request.tenant)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        // With the class of the clients' requests, two busy nodes could wait for each other.
        let class = JobClass {
            name: "node-query",
            ..self.limits().job_class()
        };
        let answer = self.clone().answer_any(tenant.clone(), request.question);
        let answer = self.0.scheduler.run(tenant.as_str(), class, answer).await;
        Ok(answer
            .unwrap_or_else(|reason| encode_error(&reason.into()))
            .into())
    }

    async fn answer_any(self, tenant: TenantId, question: AnyQuestion) -> Vec<u8> {
        match question {
            AnyQuestion::Metrics(question) => self.encoded_answer(tenant, question).await,
            AnyQuestion::Search(question) => self.encoded_answer(tenant, question).await,
            AnyQuestion::Summary(question) => self.encoded_answer(tenant, question).await,
            AnyQuestion::Trace(question) => self.encoded_answer(tenant, question).await,
            AnyQuestion::TagNames(question) => self.encoded_answer(tenant, question).await,
            AnyQuestion::TagValues(question) => self.encoded_answer(tenant, question).await,
        }
    }

    /// Answers a question from the spans of this node, encoded for another node.
    async fn encoded_answer<Q: Question>(&self, tenant: TenantId, question: Q) -> Vec<u8> {
        let mut head = ResponseHead::default();
        let encoded;
        match self.ask_here(tenant, &question).await {
            Ok(answer) => {
                // Losses are sent in the coverage, so that the other node can tell them from problems that a retry
                // can solve.
                head.problems = answer.unread();
                head.coverage = answer.coverage;
                head.origin = self.origin();
                head.searched = answer.searched;
                encoded = Q::encode(&answer.part);
            }
            Err(error) => return encode_error(&error),
        }
        let mut response = to_json(&head).into_bytes();
        response.push(b'\n');
        if let Err(reason) = scheduler::reserve(encoded.len()) {
            return encode_error(&reason.into());
        }
        response.extend(encoded);
        response
    }

    /// Answers a question from the spans of this node.
    pub(super) async fn ask_here<Q: Question>(
        &self,
        tenant: TenantId,
        question: &Q,
    ) -> Result<Answer<Q>, QueryError> {
        let plan = Arc::new(question.plan()?);
        let read = self.read_here::<Q>(&plan, question.bounds(), &tenant, question.is_disk_only());
        let Read {
            part,
            problems,
            mut coverage,
            searched,
            ..
        } = read.await?;
        // The caller may have started after a generator was gone.
        self.add_former_generators(&mut coverage, &tenant, question);
        let answer = Answer {
            plan,
            part,
            problems,
            coverage,
            searched,
        };
        Ok(answer.with_losses())
    }
}

/// Returns the response to another node for a query that has failed.
fn encode_error(error: &QueryError) -> Vec<u8> {
    let head = ResponseHead {
        error: Some(error.to_string()),
        is_out_of_memory: matches!(error, QueryError::Stopped(Stopped::OutOfMemory)),
        ..ResponseHead::default()
    };
    (to_json(&head) + "\n").into_bytes()
}

/// Reads the response of another node. The outer error means that it cannot be used, the inner one that
/// the query failed there.
fn decode<Q: Question>(response: &[u8]) -> Result<Result<Read<Q>, QueryError>, String> {
    let end = response.iter().position(|byte| *byte == b'\n');
    let split = end.and_then(|end| response.split_at_checked(end));
    let (head, part) = split.ok_or_else(|| MalformedPart.to_string())?;
    let head: ResponseHead = serde_json::from_slice(head).map_err(|error| error.to_string())?;
    // Such a head also has an `error`, which would report a temporary shortage as an exceeded limit.
    if head.is_out_of_memory {
        return Ok(Err(Stopped::OutOfMemory.into()));
    }
    if let Err(reason) = scheduler::reserve(part.len()) {
        return Ok(Err(reason.into()));
    }
    if let Some(error) = head.error {
        return Ok(Err(QueryError::Limit(error)));
    }
    let part = Q::decode(part.get(1..).unwrap_or_default()).map_err(|error| error.to_string())?;
    Ok(Ok(Read {
        part,
        problems: head.problems,
        coverage: head.coverage,
        origin: head.origin,
        searched: head.searched,
    }))
}

/// Joins the reasons why a result is not complete.
pub fn incomplete(problems: Vec<String>) -> Option<String> {
    (!problems.is_empty()).then(|| problems.join("; "))
}
