//! Reads arbitrary bytes as the body of a record batch. The fuzz target and the tests share this file.

use spanmill_kafka::batch::{Batch, BatchError, Decompressor};

/// Returns the values of the records, in a batch with the offsets 0 to 255.
pub(crate) fn values(body: &[u8], codec: u8, limit: usize) -> Result<Vec<Vec<u8>>, BatchError> {
    let mut header = [0; 61];
    (header[22], header[26]) = (codec, 255);
    let batch = Batch::new([&header, body].concat()).ok_or(BatchError::Unreadable)?;
    let mut decompressor = Decompressor::new(limit);
    // Receivers measure LZ4 before they decompress it. This fuzzes that, too.
    let lz4_size = encoding::lz4::decompressed_size(body);
    decompressor.load(&batch)?;
    let (mut rest, mut values) = (decompressor.records(&batch), Vec::new());
    assert!(codec == 0 || rest.len() <= limit);
    assert!(codec != 3 || lz4_size == Ok(rest.len()));
    while !rest.is_empty() {
        let record = batch.take_record(&mut rest).ok_or(BatchError::Unreadable)?;
        assert!(record.headers().count() <= limit.max(body.len()));
        values.push(record.value.to_vec());
    }
    Ok(values)
}
