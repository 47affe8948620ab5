//! librdkafka's simple consumer. It needs no group, and its starts, seeks and stops take effect in their order.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CString, c_void};
use std::marker::PhantomData;
use std::ptr::null_mut;
use std::sync::Arc;
use std::thread::Thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientConfig, Offset, TopicPartitionList, bindings as c};

use crate::{Message, Owned, check, set_last_leader_epoch};

/// Fetches partitions into one queue. No method waits for a broker, but dropping it can.
///
/// The program needs the linker arguments of `cmd/spanmill/build.rs`.
pub struct Fetcher<C: ConsumerContext> {
    topics: BTreeMap<String, StartedTopic>,
    records: Owned<c::rd_kafka_queue_t>,
    events: Owned<c::rd_kafka_queue_t>,
    // Fields are dropped in this order: the objects of the client, the client, the argument of its callback.
    consumer: BaseConsumer<C>,
    _reader: Arc<Thread>,
}

struct StartedTopic {
    handle: Owned<c::rd_kafka_topic_t>,
    partitions: BTreeSet<i32>,
}

// SAFETY: Any thread may use the topics and queues of librdkafka, and a context is `Send`.
unsafe impl<C: ConsumerContext> Send for Fetcher<C> {}

impl<C: ConsumerContext> Fetcher<C> {
    /// Creates a client that unparks the calling thread when its empty queue gets a message.
    ///
    /// # Errors
    ///
    /// An invalid property.
    pub fn new(mut config: ClientConfig, context: C) -> KafkaResult<Self> {
        unsafe extern "C" fn unpark(_: *mut c::rd_kafka_t, reader: *mut c_void) {
            // SAFETY: This is the field `_reader`, which outlives the threads of the client.
            unsafe { &*reader.cast::<Thread>() }.unpark();
        }
        let consumer: BaseConsumer<C> = config.remove("group.id").create_with_context(context)?;
        let (client, reader) = (
            consumer.client().native_ptr(),
            Arc::new(std::thread::current()),
        );
        // SAFETY: Both calls return a new reference to a queue, and the order of the fields ends them in time.
        unsafe {
            let own =
                |queue| Owned::new(queue, c::rd_kafka_queue_destroy).map_err(KafkaError::Global);
            let (records, events) = (
                own(c::rd_kafka_queue_new(client))?,
                own(c::rd_kafka_queue_get_main(client))?,
            );
            c::rd_kafka_queue_cb_event_enable(
                records.0,
                Some(unpark),
                Arc::as_ptr(&reader).cast_mut().cast(),
            );
            Ok(Self {
                topics: BTreeMap::new(),
                records,
                events,
                consumer,
                _reader: reader,
            })
        }
    }

    /// Returns the context.
    pub fn context(&self) -> &C {
        self.consumer.context()
    }

    /// Fetches a partition from an offset, or from the end of the leader epoch if that is lower. -1 is no epoch.
    ///
    /// # Errors
    ///
    /// An invalid argument.
    pub fn start(
        &mut self,
        name: &str,
        partition: i32,
        offset: i64,
        epoch: i32,
    ) -> KafkaResult<()> {
        self.stop(name, partition);
        let topic = match self.topics.entry(name.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let (client, name) = (self.consumer.client().native_ptr(), CString::new(name)?);
                // SAFETY: The call copies the name and returns a new reference, which ends before the client.
                let handle = unsafe {
                    Owned::new(
                        c::rd_kafka_topic_new(client, name.as_ptr(), null_mut()),
                        c::rd_kafka_topic_destroy,
                    )
                };
                new.insert(StartedTopic {
                    handle: handle.map_err(KafkaError::Global)?,
                    partitions: BTreeSet::new(),
                })
            }
        };
        let mut position = TopicPartitionList::new();
        position.add_partition_offset(name, partition, Offset::Offset(offset))?;
        set_last_leader_epoch(&mut position, epoch);
        // SAFETY: The topic and the queue belong to this client, and the partition is stopped.
        if unsafe {
            c::rd_kafka_consume_start_queue(topic.handle.0, partition, offset, self.records.0)
        } != 0
        {
            return Err(KafkaError::Global(RDKafkaErrorCode::InvalidArgument));
        }
        topic.partitions.insert(partition);
        // Only a seek checks the epoch. It also discards all messages that were fetched before it.
        self.consumer
            .seek_partitions(position, Duration::ZERO)
            .map(drop)
    }

    /// Stops fetching a partition, and discards its queued messages.
    pub fn stop(&mut self, name: &str, partition: i32) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.stop(partition);
        }
    }

    /// Returns the next queued message. The context has then seen all logs and errors that preceded it.
    pub fn poll(&self) -> Option<Message<'_>> {
        // SAFETY: The queue has only fetched messages. The caller owns the result, which borrows the client.
        let message = unsafe {
            Owned::new(
                c::rd_kafka_consume_queue(self.records.0, 0),
                c::rd_kafka_message_destroy,
            )
        };
        self.serve_events();
        Some(Message(message.ok()?, PhantomData))
    }

    /// Passes the queued logs, errors and requests for tokens to the context.
    pub fn serve_events(&self) {
        // SAFETY: The queue is alive.
        for _ in 0..unsafe { c::rd_kafka_queue_length(self.events.0) } {
            self.consumer.poll(Duration::ZERO);
        }
    }

    /// Returns the first offset that a partition had at its last fetch.
    pub fn log_start(&self, name: &str, partition: i32) -> Option<i64> {
        let (client, topic) = (
            self.consumer.client().native_ptr(),
            self.topics.get(name)?.handle.0,
        );
        let (mut low, mut high) = (0, 0);
        // SAFETY: The client and the topic are alive. The call only writes the two numbers.
        let code = unsafe {
            c::rd_kafka_get_watermark_offsets(
                client,
                c::rd_kafka_topic_name(topic),
                partition,
                &raw mut low,
                &raw mut high,
            )
        };
        check(code).ok().map(|()| low)
    }
}

impl StartedTopic {
    fn stop(&mut self, partition: i32) {
        if self.partitions.remove(&partition) {
            // SAFETY: The topic is alive, and the partition was started.
            unsafe { c::rd_kafka_consume_stop(self.handle.0, partition) };
        }
    }
}

impl Drop for StartedTopic {
    fn drop(&mut self) {
        for partition in self.partitions.clone() {
            self.stop(partition);
        }
    }
}
