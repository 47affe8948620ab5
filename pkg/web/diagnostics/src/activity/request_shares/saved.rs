//! The operations in the format of saved activity.

use encoding::{FieldError, Fields, put_signed, put_varint};

use super::{Operation, Operations};

impl Operations {
    /// Appends the operations, as in docs/internals/formats.md.
    pub(in crate::activity) fn encode(&self, out: &mut Vec<u8>) {
        let mut operations: Vec<_> = self.by_key.iter().map(|(key, it)| (*key, *it)).collect();
        operations.sort_by_key(|(key, _)| *key);
        for (key, mut operation) in operations {
            put_varint(out, key);
            put_varint(out, operation.service.into());
            out.push(operation.has_outer_spans.into());
            put_signed(out, operation.last_ms);
            if let Some(share) = operation.sampled.share_of_all() {
                let misplaced = (f32::from(operation.is_served) - share).abs();
                operation.recent.misplaced = misplaced * operation.recent.spans;
            }
            let [spans, misplaced, rest @ ..] = operation.recent.numbers().map(|it| *it);
            for number in [spans, misplaced, 0.0].into_iter().chain(rest) {
                put_varint(out, number.to_bits().into());
            }
        }
    }

    /// Reads what [`encode`](Self::encode) appended, up to the end.
    pub(in crate::activity) fn decode(fields: &mut Fields<'_>) -> Result<Self, FieldError> {
        let mut operations = Self::default();
        while !fields.is_empty() {
            let key = fields.varint()?;
            let mut operation = Operation {
                service: fields.small()?,
                has_outer_spans: fields.byte()? != 0,
                last_ms: fields.signed()?,
                ..Operation::default()
            };
            let mut inner = 0.0;
            let [spans, misplaced, rest @ ..] = operation.recent.numbers();
            for number in [spans, misplaced, &mut inner].into_iter().chain(rest) {
                *number = f32::from_bits(fields.small()?);
            }
            operation.recent.misplaced -= inner * f32::from(!operation.has_outer_spans);
            operations.learned_ms = operations.learned_ms.max(operation.last_ms);
            operations.by_key.insert(key, operation);
        }
        Ok(operations)
    }
}
