"""A consumer with the confluent-kafka instrumentation. Each message has a short span `recv`, and below it a span
`orders process` that lasts until the next poll. The argument is the broker."""

import sys
import time

import confluent_kafka
from harness import count, provider
from opentelemetry import trace
from opentelemetry.instrumentation.confluent_kafka import ConfluentKafkaInstrumentor

MESSAGES = 20


def handle(number: int) -> None:
    time.sleep(0.1)
    if number % 2:
        raise ValueError("no such customer")


def check(error: confluent_kafka.KafkaError | None) -> None:
    if error is not None:
        raise confluent_kafka.KafkaException(error)


settings = {"bootstrap.servers": sys.argv[1], "enable.metrics.push": False, "log_level": 2}
# By default the producer drops its messages if the topic is missing 30 s after the first one. The broker, which
# creates the topic, can take longer than that to start.
patient = confluent_kafka.Producer({**settings, "topic.metadata.propagation.max.ms": 300_000})
producer = ConfluentKafkaInstrumentor.instrument_producer(patient, provider("shop"))
for number in range(MESSAGES):
    producer.produce("orders", str(number), on_delivery=lambda error, _: check(error))
producer.flush()

ConfluentKafkaInstrumentor().instrument(tracer_provider=provider("billing"))
consumer = confluent_kafka.Consumer({**settings, "group.id": "billing", "auto.offset.reset": "earliest"})
consumer.subscribe(["orders"])
for _ in range(MESSAGES):
    while (message := consumer.poll(0.5)) is None:
        pass
    check(message.error())
    start, failed = time.monotonic(), False
    try:
        handle(int(message.value()))
    except ValueError as error:
        # The instrumentation cannot see the handler.
        trace.get_current_span().set_status(trace.StatusCode.ERROR, str(error))
        failed = True
    count("billing", failed, endpoint="orders process", seconds=time.monotonic() - start)
consumer.close()
