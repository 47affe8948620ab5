//! Safe wrappers for the calls of librdkafka that the crate `rdkafka` lacks: leader epochs, topic ids, and fetching
//! whole batches without a group. This is the only crate with `unsafe` code.
//!
//! The safety comments rely on <https://github.com/confluentinc/librdkafka/blob/master/src/rdkafka.h>.

mod fetcher;
mod message;
mod topics;
mod whole_batches;

use std::ffi::{c_int, c_void};

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{TopicPartitionList, bindings as c};

pub use self::fetcher::Fetcher;
pub use self::message::Message;
pub use self::topics::{Topic, cluster_id, describe_topics};

/// An object of librdkafka with its destructor.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    /// Takes ownership of an object. Fails for a null pointer.
    ///
    /// # Safety
    ///
    /// The caller owns the object, `destroy` is its destructor, and its client outlives the result.
    unsafe fn new(
        object: *mut T,
        destroy: unsafe extern "C" fn(*mut T),
    ) -> Result<Self, RDKafkaErrorCode> {
        if object.is_null() {
            return Err(RDKafkaErrorCode::Fail);
        }
        Ok(Self(object, destroy))
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: `new` requires this.
        unsafe { (self.1)(self.0) }
    }
}

/// Keeps OpenSSL from freeing its state at the exit, when threads of librdkafka may still use it. Call it first.
pub fn keep_openssl_at_exit() {
    const OPENSSL_INIT_NO_ATEXIT: u64 = 0x0008_0000;
    unsafe extern "C" {
        fn OPENSSL_init_crypto(options: u64, settings: *const c_void) -> c_int;
    }
    // SAFETY: The function is thread-safe and its settings are optional:
    // <https://docs.openssl.org/3.0/man3/OPENSSL_init_crypto/>.
    unsafe { OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, std::ptr::null()) };
}

/// Returns the memory that librdkafka has freed to the system. glibc would keep that of the largest burst.
pub fn release_free_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: The function is thread-safe and takes any number: <https://man7.org/linux/man-pages/man3/malloc_trim.3.html>.
        unsafe extern "C" {
            safe fn malloc_trim(padding: usize) -> c_int;
        }
        malloc_trim(0);
    }
}

/// Returns the leader epoch of an entry; -1 if it has none.
pub fn leader_epoch(list: &TopicPartitionList, index: usize) -> i32 {
    if index >= list.count() {
        return -1;
    }
    // SAFETY: The list has this entry.
    unsafe { c::rd_kafka_topic_partition_get_leader_epoch((*list.ptr()).elems.add(index)) }
}

/// Sets the leader epoch of the last entry.
pub fn set_last_leader_epoch(list: &mut TopicPartitionList, epoch: i32) {
    if let Some(index) = list.count().checked_sub(1) {
        // SAFETY: The list has this entry, and the borrow is exclusive.
        unsafe {
            c::rd_kafka_topic_partition_set_leader_epoch((*list.ptr()).elems.add(index), epoch)
        }
    }
}

fn check(code: RDKafkaRespErr) -> Result<(), RDKafkaErrorCode> {
    match code.into() {
        RDKafkaErrorCode::NoError => Ok(()),
        code => Err(code),
    }
}

/// Returns an array of C; `None` for a null pointer.
///
/// # Safety
///
/// Any other pointer has `length` elements, which do not change during `'a`.
unsafe fn array<'a, T>(start: *const T, length: usize) -> Option<&'a [T]> {
    // SAFETY: The caller guarantees this.
    (!start.is_null()).then(|| unsafe { std::slice::from_raw_parts(start, length) })
}
