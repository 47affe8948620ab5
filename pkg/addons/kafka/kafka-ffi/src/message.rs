//! A fetched message. That of `rdkafka` has no topic for errors.

use std::borrow::Cow;
use std::ffi::CStr;
use std::marker::PhantomData;
use std::ptr::null_mut;

use rdkafka::bindings as c;
use rdkafka::error::RDKafkaErrorCode;

use crate::whole_batches::single_batch;
use crate::{Owned, array, check};

/// A batch of records, or an error of a partition. It borrows its [`Fetcher`](crate::Fetcher).
pub struct Message<'a>(
    pub(crate) Owned<c::rd_kafka_message_t>,
    pub(crate) PhantomData<&'a ()>,
);

impl Drop for Message<'_> {
    // Without this, the borrow could end before the message is destroyed.
    fn drop(&mut self) {}
}

impl Message<'_> {
    /// Returns the error if this is no batch. The end of a partition is an error, too.
    pub fn error(&self) -> Option<RDKafkaErrorCode> {
        check(self.fields().err).err()
    }

    /// Returns the topic and the partition.
    pub fn source(&self) -> Option<(&str, i32)> {
        let topic = Some(self.fields().rkt).filter(|topic| !topic.is_null())?;
        // SAFETY: The message holds a reference to its topic, which owns the name.
        let name = unsafe { CStr::from_ptr(c::rd_kafka_topic_name(topic)) };
        Some((name.to_str().ok()?, self.fields().partition))
    }

    /// Returns the offset of an error.
    pub fn offset(&self) -> i64 {
        self.fields().offset
    }

    /// Returns the text of an error.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.value()).into_owned()
    }

    /// Returns the batch as the broker stores it, except for its checksum. It can begin before the requested offset.
    pub fn batch(&self) -> Cow<'_, [u8]> {
        let mut headers = null_mut();
        // SAFETY: The message is alive, and owns the result.
        if check(unsafe { c::rd_kafka_message_headers(self.0.0, &raw mut headers) }).is_ok() {
            return self.value().into();
        }
        // SAFETY: The message holds a reference to the buffer with its key. The kind of timestamp is optional.
        let (key, timestamp_ms) = unsafe {
            (
                array(self.fields().key.cast(), self.fields().key_len),
                c::rd_kafka_message_timestamp(self.0.0, null_mut()),
            )
        };
        single_batch(
            self.offset(),
            timestamp_ms,
            key.unwrap_or_default(),
            self.value(),
        )
        .into()
    }

    fn value(&self) -> &[u8] {
        // SAFETY: The message holds a reference to the buffer with these bytes.
        unsafe { array(self.fields().payload.cast(), self.fields().len) }.unwrap_or_default()
    }

    fn fields(&self) -> &c::rd_kafka_message_t {
        // SAFETY: The message is alive, and its public fields do not change.
        unsafe { &*self.0.0 }
    }
}
