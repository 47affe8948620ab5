//! The admin call `DescribeTopics`, the only one that returns topic ids.

use std::ffi::{CStr, CString};
use std::time::Duration;

use rdkafka::client::Client;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::{ClientContext, bindings as c};

use crate::{Owned, array, check};

/// The description of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Its id; 0 if the broker has no topic ids.
    pub id: u128,
    /// The number of each partition, with the id of its leader.
    pub partitions: Vec<(i32, Option<i32>)>,
}

/// Returns the id of the cluster from the last metadata. The function of `rdkafka` for this leaks its result.
pub fn cluster_id<C: ClientContext>(client: &Client<C>) -> Option<String> {
    // SAFETY: The client is alive. The result is null, or a string that the caller frees.
    unsafe {
        let id = c::rd_kafka_clusterid(client.native_ptr(), 0);
        if id.is_null() {
            return None;
        }
        let text = CStr::from_ptr(id).to_string_lossy().into_owned();
        c::rd_kafka_mem_free(client.native_ptr(), id.cast());
        Some(text)
    }
}

/// Returns one result for each name, in their order. Blocks.
///
/// # Errors
///
/// The reason for which no broker has answered.
pub fn describe_topics<C: ClientContext>(
    client: &Client<C>,
    names: &[String],
    timeout: Duration,
) -> Result<Vec<Result<Topic, RDKafkaErrorCode>>, RDKafkaErrorCode> {
    let names: Result<Vec<_>, _> = names
        .iter()
        .map(|name| CString::new(name.as_str()))
        .collect();
    let names = names.map_err(|_| RDKafkaErrorCode::InvalidTopic)?;
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    let (client, timeout_ms) = (
        client.native_ptr(),
        timeout.as_millis().try_into().unwrap_or(i32::MAX),
    );
    let (mut text, mut count) = ([0; 128], 0);
    // SAFETY: Each object is new, and ends in this block while the client is borrowed. The request copies its
    // arguments. Its result is the only event of the queue, arrives also after a timeout, and owns the descriptions.
    unsafe {
        let topics =
            c::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len());
        let topics = Owned::new(topics, c::rd_kafka_TopicCollection_destroy)?;
        let options = c::rd_kafka_AdminOptions_new(
            client,
            c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
        );
        let options = Owned::new(options, c::rd_kafka_AdminOptions_destroy)?;
        check(c::rd_kafka_AdminOptions_set_request_timeout(
            options.0,
            timeout_ms,
            text.as_mut_ptr(),
            text.len(),
        ))?;
        let queue = Owned::new(c::rd_kafka_queue_new(client), c::rd_kafka_queue_destroy)?;
        c::rd_kafka_DescribeTopics(client, topics.0, options.0, queue.0);
        let event = Owned::new(
            c::rd_kafka_queue_poll(queue.0, -1),
            c::rd_kafka_event_destroy,
        )?;
        check(c::rd_kafka_event_error(event.0))?;
        let result = c::rd_kafka_event_DescribeTopics_result(event.0);
        let start = c::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        let found = array(start, count).filter(|found| found.len() == names.len());
        Ok(found
            .ok_or(RDKafkaErrorCode::Partial)?
            .iter()
            .map(|topic| copy_topic(*topic))
            .collect())
    }
}

/// # Safety
///
/// `topic` is null or a live description.
unsafe fn copy_topic(
    topic: *const c::rd_kafka_TopicDescription_t,
) -> Result<Topic, RDKafkaErrorCode> {
    if topic.is_null() {
        return Err(RDKafkaErrorCode::Partial);
    }
    let mut count = 0;
    // SAFETY: The description owns all these objects. Of those that can be null, only the error is passed on, and
    // `rd_kafka_error_code` accepts that.
    unsafe {
        check(c::rd_kafka_error_code(c::rd_kafka_TopicDescription_error(
            topic,
        )))?;
        let id = c::rd_kafka_TopicDescription_topic_id(topic);
        let high = c::rd_kafka_Uuid_most_significant_bits(id).cast_unsigned();
        let low = c::rd_kafka_Uuid_least_significant_bits(id).cast_unsigned();
        let start = c::rd_kafka_TopicDescription_partitions(topic, &raw mut count);
        let partitions = array(start, count)
            .unwrap_or_default()
            .iter()
            .map(|partition| {
                let leader = c::rd_kafka_TopicPartitionInfo_leader(*partition);
                let leader = (!leader.is_null()).then(|| c::rd_kafka_Node_id(leader));
                (c::rd_kafka_TopicPartitionInfo_partition(*partition), leader)
            });
        Ok(Topic {
            id: u128::from(high) << 64 | u128::from(low),
            partitions: partitions.collect(),
        })
    }
}
