//! Audits which generator counted which spans, from which distributor, and whether duplicates are
//! excusable.
//!
//! A distributor knows what it has sent. If it sends spans to a second generator although the first
//! one may have applied them, it has to count them as possibly duplicated.
//!
//! A distributor can miss the records of another one, by a crash or by lost packets. Both then send the same bytes to the
//! same generator, which deduplicates them, unless they see different rings or one of them cannot reach that generator.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use model::TraceTokens;
use parking_lot::Mutex;
use placement::{Placement, Shard, placement_hash};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use server::nodes::PushMetadata;
use tokio::time::Instant;

use crate::clients::{self, SPANS, Sent};
use crate::generators::Ended;
use crate::network::Network;
use crate::world::{World, cluster_seed, tenant};

/// The time for which a distributor avoids a generator that it could not reach: that of a push, and
/// of the attempt to connect in the background after it.
const AVOIDANCE_PERIOD: Duration = Duration::from_secs(10);

/// A node id and its incarnation.
pub(crate) type NodeIncarnation = (Arc<str>, u64);

/// The records of all counted spans.
#[derive(Debug, Default)]
pub(crate) struct SpanAudit(Mutex<Records>);

#[derive(Debug, Default)]
struct Records {
    shares: Vec<Share>,
    /// For each generator, the last incarnation that started without a state.
    fresh_starts: BTreeMap<Arc<str>, u64>,
    /// Rejected pushes: generator, distributor and time.
    rejections: Vec<(Arc<str>, Arc<str>, Instant)>,
    /// The rings that each distributor has seen, in order.
    rings: BTreeMap<Arc<str>, Vec<(Instant, u64)>>,
    placements: BTreeMap<u64, Arc<Placement>>,
}

/// Spans that an incarnation of a generator has applied.
#[derive(Debug)]
struct Share {
    generator: NodeIncarnation,
    bytes: Bytes,
    /// Spans by trace.
    spans: BTreeMap<u64, u64>,
    at: Instant,
    /// The distributor whose push was applied, and those whose pushes were deduplicated.
    senders: Vec<NodeIncarnation>,
    /// The ring by which the first sender split it, as it declared.
    placement: u64,
}

impl SpanAudit {
    /// Records that a distributor sees another ring.
    pub(crate) fn sees(&self, distributor: &Arc<str>, placement: Arc<Placement>) {
        let hash = placement_hash(&placement);
        let mut records = self.0.lock();
        let seen = records.rings.entry(Arc::clone(distributor)).or_default();
        seen.push((Instant::now(), hash));
        records.placements.entry(hash).or_insert(placement);
    }

    /// Records that an incarnation starts without a state, and so without the hashes of earlier pushes.
    pub(crate) fn starts_fresh(&self, (generator, incarnation): NodeIncarnation) {
        self.0.lock().fresh_starts.insert(generator, incarnation);
    }

    /// Records that a generator rejected a push.
    pub(crate) fn rejected(&self, generator: &Arc<str>, headers: &HeaderMap) {
        let sender = PushMetadata::read(headers).unwrap().sender;
        let rejection = (Arc::clone(generator), sender, Instant::now());
        self.0.lock().rejections.push(rejection);
    }

    /// Records that a generator has applied a push, now or before.
    pub(crate) fn applied(&self, generator: NodeIncarnation, headers: &HeaderMap, share: Bytes) {
        let metadata = PushMetadata::read(headers).unwrap();
        let sender = (metadata.sender, metadata.incarnation);
        let mut records = self.0.lock();
        let remembered = (
            Arc::clone(&generator.0),
            records.fresh_starts[&generator.0].min(generator.1),
        )..=generator.clone();
        let mut known = records.shares.iter_mut();
        let is_it =
            |known: &&mut Share| remembered.contains(&known.generator) && known.bytes == share;
        if let Some(known) = known.find(is_it) {
            if !known.senders.contains(&sender) {
                known.senders.push(sender);
            }
            return;
        }
        let request = ExportTraceServiceRequest::decode(share.clone()).unwrap();
        records.shares.push(Share {
            spans: clients::spans_by_trace(&request),
            generator,
            bytes: share,
            at: Instant::now(),
            senders: vec![sender],
            placement: metadata.placement,
        });
    }

    /// Checks the counts of all traces. Returns the number of spans that were counted twice, by
    /// excusable reason.
    pub(crate) fn check(
        &self,
        world: &World,
        network: &Network,
        sent: &[Sent],
        ended: &BTreeMap<NodeIncarnation, Ended>,
        possibly_duplicated: &BTreeMap<NodeIncarnation, u64>,
    ) -> BTreeMap<&'static str, u64> {
        let records = self.0.lock();
        records.check_series(world, ended);
        let mut duplicates = BTreeMap::new();
        let mut duplicates_by_sender = BTreeMap::<&NodeIncarnation, u64>::new();
        for sent in sent {
            for trace in sent.traces.clone() {
                let counted = records.collected(trace, ended);
                for sender in senders(&counted) {
                    let its = counted
                        .iter()
                        .filter(|share| share.senders.contains(sender));
                    let duplicate = (SPANS * its.count() as u64).saturating_sub(SPANS);
                    *duplicates_by_sender.entry(sender).or_default() += duplicate;
                }
                for (number, later) in counted.iter().enumerate().skip(1) {
                    let (earlier, _) = counted.split_at(number);
                    let of_one = |share: &&Share| shares_a_sender(share, later);
                    let why = if earlier.iter().any(of_one) {
                        Some("of one distributor")
                    } else {
                        let pair = |share: &&Share| {
                            records.reason_for_duplicate(network, sent, share, later)
                        };
                        let whys: Option<Vec<_>> = earlier.iter().map(pair).collect();
                        whys.and_then(|whys| whys.into_iter().next())
                    };
                    if let Some(why) = why {
                        world.log(format!(
                            "trace {trace} is counted twice, {why}: {}; {}",
                            describe(earlier),
                            describe(&[later]),
                        ));
                        *duplicates.entry(why).or_default() += SPANS;
                    } else {
                        world.violation(format!(
                            "trace {trace} was sent to {} and {} by two distributors, which saw the same ring and could reach its owner: {SPANS} spans are counted twice",
                            describe(earlier), describe(&[later]),
                        ));
                    }
                }
            }
        }
        for (sender, duplicate) in duplicates_by_sender {
            let reported = possibly_duplicated.get(sender).copied().unwrap_or(0);
            if duplicate > reported {
                world.violation(format!(
                    "{duplicate} spans are counted twice that {sender:?} sent to two generators, and it reported {reported} as possibly duplicated"
                ));
            }
        }
        duplicates
    }
}

impl Records {
    /// Checks that each applied share is in the series of its generator exactly once.
    fn check_series(&self, world: &World, ended: &BTreeMap<NodeIncarnation, Ended>) {
        for (process, ended) in ended {
            let mut taken = BTreeMap::<u64, u64>::new();
            for share in self
                .shares
                .iter()
                .filter(|share| share.generator == *process)
            {
                for (trace, spans) in &share.spans {
                    *taken.entry(*trace).or_default() += spans;
                }
            }
            let traces: BTreeSet<_> = taken.keys().chain(ended.counted.spans.keys()).collect();
            for trace in traces {
                let of = |counts: &BTreeMap<u64, u64>| counts.get(trace).copied().unwrap_or(0);
                let (taken, counted) = (of(&taken), of(&ended.counted.spans));
                if counted > taken {
                    world.violation(format!(
                        "{} spans are counted twice: {process:?} has counted {counted} of trace {trace}, and was sent {taken}",
                        counted - taken
                    ));
                } else if counted < taken {
                    world.violation(format!(
                        "{process:?} has taken {taken} spans of trace {trace}, and counted {counted}"
                    ));
                }
            }
        }
    }

    /// Returns the collected shares of a trace in order. Uncollected spans of a crashed generator
    /// are lost, and do not count as duplicates.
    fn collected(&self, trace: u64, ended: &BTreeMap<NodeIncarnation, Ended>) -> Vec<&Share> {
        let mut left: BTreeMap<&NodeIncarnation, u64> = ended
            .iter()
            .filter_map(|(process, ended)| Some((process, *ended.collected.spans.get(&trace)?)))
            .collect();
        let shares = self.shares.iter();
        let of_trace = shares.filter(|share| share.spans.contains_key(&trace));
        of_trace
            .filter(|share| {
                let Some(left) = left.get_mut(&share.generator) else {
                    return false;
                };
                let spans = share.spans[&trace];
                let is_collected = *left >= spans;
                *left = left.saturating_sub(spans);
                is_collected
            })
            .collect()
    }

    /// Returns the reason that excuses two distributors for sending a trace to two generators;
    /// `None` if there is none.
    fn reason_for_duplicate(
        &self,
        network: &Network,
        sent: &Sent,
        one: &Share,
        other: &Share,
    ) -> Option<&'static str> {
        let same_node = one.generator.0 == other.generator.0;
        if same_node && one.generator.1 != other.generator.1 {
            return Some("its generator had restarted");
        }
        let ways = [one, other].map(|share| self.split_by(sent, share));
        match ways {
            [Some(one), Some(other)] if one != other => return Some("split by another ring"),
            // With the same ring, both had to choose the same generator.
            [Some(_), Some(_)] => return None,
            _ => {}
        }
        let avoided_owner = [one, other]
            .iter()
            .zip(ways)
            .all(|(share, way)| way.is_some() || self.was_owner_unreachable(network, sent, share));
        if avoided_owner {
            return Some("its owner was out of reach");
        }
        let changed = [one, other].iter().zip(ways).all(|(share, way)| {
            way.is_some()
                || self.was_owner_unreachable(network, sent, share)
                || self.rings(sent, share).len() > 1
        });
        changed.then_some("the ring had changed")
    }

    /// Returns the ring by which a share was split: one that assigns exactly these traces of the
    /// request to its generator.
    fn split_by(&self, sent: &Sent, share: &Share) -> Option<u64> {
        let fits = |hash: &u64| {
            let Some(placement) = self.placements.get(hash) else {
                return false;
            };
            let shard = Shard::new(Arc::clone(placement), &tenant(), 0);
            let tokens = TraceTokens::new(cluster_seed(), &tenant());
            let owner = |trace: u64| {
                let owner = shard.owner(tokens.of(&clients::trace_id(trace)))?;
                let member = placement.member(owner)?;
                Some(Arc::clone(&member.id))
            };
            let is_its = |trace: &u64| owner(*trace).as_ref() == Some(&share.generator.0);
            let its: Vec<_> = sent.traces.clone().filter(is_its).collect();
            its.iter().eq(share.spans.keys())
        };
        let declared = Some(share.placement).filter(&fits);
        declared.or_else(|| self.rings(sent, share).into_iter().find(fits))
    }

    /// Returns the rings that the sender of a share saw since the start of the request.
    fn rings(&self, sent: &Sent, share: &Share) -> BTreeSet<u64> {
        let Some(seen) = self.rings.get(&share.senders[0].0) else {
            return BTreeSet::new();
        };
        let before = seen.iter().rev().find(|(at, _)| *at <= sent.began);
        let since = seen
            .iter()
            .filter(|(at, _)| (sent.began..=share.at).contains(at));
        before
            .into_iter()
            .chain(since)
            .map(|(_, hash)| *hash)
            .collect()
    }

    /// Returns whether the sender of a share had a reason to avoid the owner of one of its traces.
    fn was_owner_unreachable(&self, network: &Network, sent: &Sent, share: &Share) -> bool {
        let sender = &share.senders[0].0;
        let during = sent
            .began
            .checked_sub(AVOIDANCE_PERIOD)
            .unwrap_or(sent.began)..share.at;
        let rings = self.rings(sent, share);
        let placements = rings.iter().filter_map(|hash| self.placements.get(hash));
        let owners = placements.flat_map(|placement| placement.members());
        let mut owners = owners.filter(|member| member.owns_tokens());
        owners.any(|owner| {
            owner.id != share.generator.0
                && (network.was_disturbed(sender, &owner.id, &during)
                    || self.has_rejected(&owner.id, sender, &during))
        })
    }

    fn has_rejected(&self, generator: &str, sender: &str, during: &Range<Instant>) -> bool {
        self.rejections.iter().any(|(by, of, at)| {
            **by == *generator && **of == *sender && (during.start..=during.end).contains(at)
        })
    }
}

fn senders<'a>(shares: &[&'a Share]) -> BTreeSet<&'a NodeIncarnation> {
    shares.iter().flat_map(|share| &share.senders).collect()
}

fn shares_a_sender(one: &Share, other: &Share) -> bool {
    let mut senders = one.senders.iter();
    senders.any(|sender| other.senders.contains(sender))
}

fn describe(shares: &[&Share]) -> String {
    let text = |share: &&Share| format!("{:?} by {:?}", share.generator, share.senders);
    let texts: Vec<_> = shares.iter().map(text).collect();
    texts.join(", ")
}
