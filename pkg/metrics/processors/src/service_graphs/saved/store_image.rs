//! An image of the edge store, for a tenant's state. See docs/internals/formats.md.
//!
//! Unlike a [snapshot of half-edges](super::half_edge_snapshot), it has counted spans and all flags, and its spans
//! are not matched again. So the restored store pairs the following spans as the original would have.

use encoding::{Fields, put_bytes};
use hashbrown::HashMap;
use model::LabelSet;
use registry::{KeyHasher, RestoreError};

use crate::service_graphs::read::half_edge::{HalfEdge, Role};
use crate::service_graphs::rules::EdgeRules;
use crate::service_graphs::store::edge_store::EdgeStore;
use crate::service_graphs::store::label_cache::{HalfLabels, SpanIdSharing};
use crate::service_graphs::store::pending_span::PendingSpan;
use crate::service_graphs::store::side_labels::{SharedLabels, SideLabels};
use crate::service_graphs::store::span_arena::SpanList;

const VERSION: u8 = 1;

/// The kinds of records.
const SHARING: u8 = 1;
const LABELS: u8 = 2;
const SPAN: u8 = 3;
const PARENT: u8 = 4;

/// The flags of a label set.
const OF_CLIENT: u8 = 1;
const HAS_HISTORY: u8 = 2;

/// The usual size of a span in an image, in bytes.
const SPAN_BYTES: usize = 64;

/// The lists by their importance for pairing. The log of parents comes last.
const LISTS: [SpanList; 4] = [
    SpanList::Waiting,
    SpanList::Late,
    SpanList::Settled,
    SpanList::Unlikely,
];

/// An encoded edge store.
#[derive(Debug, Default)]
pub struct StoreImage {
    /// Empty if there is nothing to restore.
    pub bytes: Vec<u8>,
    /// The number of spans beyond the limit, and of the waiting ones among them.
    pub omitted: usize,
    pub omitted_waiting: usize,
}

struct ImageWriter {
    out: Vec<u8>,
    now_ms: i64,
    /// The numbers of label sets, from 1, by their addresses. The reference keeps the address from being reused.
    labels: HashMap<*const SideLabels, (u64, SharedLabels)>,
    /// The number of spans that may still be written, and the size at which none may.
    room: usize,
    max_bytes: usize,
}

impl EdgeStore {
    /// Encodes up to `limit` spans; fewer if their labels take as much room as the spans.
    pub fn image(&self, now_ms: i64, limit: usize) -> StoreImage {
        let (sharing, shards) = (self.services_sharing_ids(), self.used_shards());
        let stored: usize = (shards.iter())
            .filter_map(|slot| Some(slot.lock().as_ref()?.stored()))
            .sum();
        if stored == 0 && sharing.is_empty() {
            return StoreImage::default();
        }
        let mut writer = ImageWriter {
            out: Vec::with_capacity(stored.min(limit) * SPAN_BYTES),
            now_ms,
            labels: HashMap::new(),
            room: limit,
            max_bytes: limit.saturating_mul(2 * SPAN_BYTES),
        };
        writer.out.push(VERSION);
        for SpanIdSharing { service, .. } in sharing {
            writer.out.push(SHARING);
            writer.out.extend(service.to_le_bytes());
        }
        // The lists are the outer loop, so that the limit cuts the least important spans of all shards.
        for list in LISTS {
            for slot in shards {
                if let Some(shard) = &*slot.lock() {
                    writer.put_spans(SPAN, shard.spans_in(list));
                }
            }
        }
        for slot in shards {
            if let Some(shard) = &*slot.lock() {
                writer.put_spans(PARENT, shard.logged_parents());
            }
        }
        let written = limit - writer.room;
        let is_complete = !writer.is_full();
        StoreImage {
            bytes: writer.out,
            // The log of parents has unused places, so a complete image has fewer spans than `stored`.
            omitted: if is_complete {
                0
            } else {
                stored.saturating_sub(written)
            },
            omitted_waiting: if is_complete {
                0
            } else {
                (self.items() as usize).saturating_sub(written)
            },
        }
    }

    /// Adds the spans of an image. The time since it was taken does not count as waiting time.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then no span was added.
    pub fn add_image(
        &self,
        image: &[u8],
        rules: &EdgeRules,
        now_ms: i64,
    ) -> Result<(), RestoreError> {
        let mut fields = Fields::new(image);
        let version = fields.byte()?;
        if version != VERSION {
            return Err(RestoreError::Version {
                version: version.into(),
            });
        }
        // Label sets are numbered from 1, and 0 stands for a span without labels.
        let (mut sharing, mut labels, mut spans) = (Vec::new(), vec![None], Vec::new());
        while !fields.is_empty() {
            match fields.byte()? {
                SHARING => sharing.push(SpanIdSharing {
                    service: fields.u32()?,
                    shares_ids: true,
                }),
                LABELS => labels.push(Some(self.read_labels(&mut fields, rules)?)),
                kind @ (SPAN | PARENT) => {
                    spans.push((
                        PendingSpan::decode(&mut fields, &labels, now_ms)?,
                        kind == PARENT,
                    ));
                }
                _ => return Err(RestoreError::damaged("it has an unknown record")),
            }
        }
        self.learn_id_sharing(&sharing);
        // Each process has its own assignment of traces to shards, whose lists must be in the order of arrival.
        spans.sort_by_key(|(span, _)| span.since());
        for (span, is_logged) in spans {
            self.put_back(span, is_logged);
        }
        Ok(())
    }

    fn read_labels(
        &self,
        fields: &mut Fields<'_>,
        rules: &EdgeRules,
    ) -> Result<SharedLabels, RestoreError> {
        let (flags, text) = (fields.byte()?, fields.bytes()?);
        // The cache takes the side and the need for a history from a half-edge.
        let half = HalfEdge {
            role: if flags & OF_CLIENT == 0 {
                Role::Internal
            } else {
                Role::Client
            },
            is_messaging: flags & HAS_HISTORY != 0,
            labels: KeyHasher::new().key(&[&[flags], text].concat()),
            ..HalfEdge::default()
        };
        let knowledge = rules.count_unpaired.then_some(&self.knowledge);
        let mut found = self
            .label_cache
            .of(&[half], (self.items(), knowledge), |_, labels| {
                for (name, value) in LabelSet::from_canonical(text) {
                    labels.push(name, value);
                }
                Ok(())
            });
        match found.pop() {
            Some(HalfLabels::Known(labels)) => Ok(labels),
            _ => Err(RestoreError::damaged("its labels exceed the cache")),
        }
    }
}

impl ImageWriter {
    fn is_full(&self) -> bool {
        self.room == 0 || self.out.len() >= self.max_bytes
    }

    fn put_spans<'a>(&mut self, kind: u8, spans: impl Iterator<Item = &'a PendingSpan>) {
        for span in spans {
            if self.is_full() {
                return;
            }
            let labels = span
                .labels
                .as_ref()
                .map_or(0, |labels| self.number_of(labels));
            self.out.push(kind);
            span.encode(&mut self.out, labels, self.now_ms);
            self.room -= 1;
        }
    }

    /// Returns the number of a label set, and writes it if it is new.
    fn number_of(&mut self, labels: &SharedLabels) -> u64 {
        let next = self.labels.len() as u64 + 1;
        let known = self.labels.entry(SharedLabels::as_ptr(labels));
        let (number, _) = known.or_insert_with(|| {
            let of_client = u8::from(labels.sharing_id != labels.service) * OF_CLIENT;
            let has_history = u8::from(labels.parents.is_some()) * HAS_HISTORY;
            self.out.extend([LABELS, of_client | has_history]);
            put_bytes(&mut self.out, labels.text());
            (next, SharedLabels::clone(labels))
        });
        *number
    }
}
