//! The activity in a tenant's state: the verdict with its usual values, and the last hour of each service. See
//! docs/internals/formats.md.

use std::io::{self, BufRead, Write};

use bytes::Bytes;
use encoding::{Fields, put_bytes, put_signed};
use registry::RestoreError;
use registry::binary_format::{BlockReader, BlockWriter};
use telemetry::{Expected as _, error_chain};
use verdict::Detector;

use super::Activity;
use super::environments::Environments;
use super::hours::Hours;
use super::request_shares::Operations;
use crate::TenantSeries;

/// Returns the text that tells this file from others with the same blocks.
fn header(has_namespaces: bool) -> &'static [u8] {
    match has_namespaces {
        true => b"activity with namespaces",
        false => b"activity",
    }
}

impl Activity {
    /// Returns the recorded activity for a state; empty if none is recorded.
    pub fn export(&self) -> Bytes {
        let mut bytes = Vec::new();
        // Writing to memory cannot fail.
        let _ = self.write(&mut bytes).ok().expected();
        bytes.into()
    }

    /// Continues the activity of a state. Damage is only logged, because it is learned again.
    pub fn import(&self, bytes: &[u8], source: TenantSeries<'_>, now_ms: i64) {
        if !bytes.is_empty()
            && let Err(error) = self.read(bytes, source, now_ms)
        {
            let (tenant, error) = (source.tenant, error_chain(&error));
            tracing::warn!(%tenant, %error, "cannot read the saved activity, charts and usual values start again");
        }
    }

    /// Returns the number of bytes written; `None` if nothing is recorded.
    fn write(&self, out: impl Write) -> io::Result<Option<u64>> {
        let recorded = self.recorded.lock();
        if recorded.baselines.is_none() {
            return Ok(None);
        }
        let mut writer = BlockWriter::new(out)?;
        put_bytes(&mut writer.records, header(recorded.has_namespaces));
        put_signed(&mut writer.records, recorded.viewed_ms.unwrap_or(0));
        recorded.detector.encode(&mut writer.records);
        recorded.hours.encode(&mut writer.records);
        let mut rest = Vec::new();
        recorded.detector.encode_rest(&mut rest);
        if !rest.is_empty() {
            recorded.operations.encode(&mut rest);
        }
        let mut blocks = vec![rest];
        if recorded.environments.are_separate {
            let mut block = Vec::new();
            recorded.environments.encode(&mut block);
            blocks.push(block);
            blocks.extend(recorded.environments.encode_foreign(&recorded.detector));
        } else {
            blocks.retain(|block| !block.is_empty());
        }
        drop(recorded);
        // Version 0.1.0 reads only the first block, 0.2.0 the first two, and 0.3.0 the first three.
        for block in blocks {
            writer.write()?;
            writer.records = block;
        }
        writer.finish().map(Some)
    }

    /// Continues the activity of a state.
    ///
    /// # Errors
    ///
    /// If the input is damaged or of another format. Then nothing has changed.
    pub fn read(
        &self,
        input: impl BufRead,
        source: TenantSeries<'_>,
        now_ms: i64,
    ) -> Result<(), RestoreError> {
        let (mut reader, mut block) = (BlockReader::new(input)?, Vec::new());
        reader.next_block(&mut block)?;
        let mut fields = Fields::new(&block);
        let has_namespaces = source.config.separate_namespaces;
        match fields.bytes()? {
            text if text == header(has_namespaces) => {}
            // The services have other names now, and the former ones would seem silent.
            text if text == header(!has_namespaces) => return Ok(()),
            _ => return Err(RestoreError::Foreign),
        }
        let viewed_ms = Some(fields.signed()?).filter(|viewed_ms| *viewed_ms > 0);
        let (detector, hours) = (Detector::decode(&mut fields)?, Hours::decode(&mut fields)?);
        reader.next_block(&mut block)?;
        let mut fields = Fields::new(&block);
        let mut detector = detector.decode_rest(&mut fields)?;
        let operations = Operations::decode(&mut fields)?;
        let are_separate = reader.next_block(&mut block)?;
        let mut environments = Environments::decode(are_separate, &mut Fields::new(&block))?;
        if reader.next_block(&mut block)? {
            let mut fields = Fields::new(&block);
            for (_, detector) in environments.detectors(&mut detector) {
                detector.decode_foreign(&mut fields)?;
            }
        }
        let mut recorded = self.recorded.lock();
        (recorded.viewed_ms, recorded.detector, recorded.hours) = (viewed_ms, detector, hours);
        (recorded.operations, recorded.environments) = (operations, environments);
        recorded.has_namespaces = has_namespaces;
        if recorded.baselines.is_none() {
            recorded.start(source, &self.tallies, now_ms);
        }
        Ok(())
    }
}
