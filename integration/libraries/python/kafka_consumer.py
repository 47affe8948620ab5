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


settings = {"bootstrap.servers": sys.argv[1], "enable.metrics.push": False, "log_level": 2}
producer = ConfluentKafkaInstrumentor.instrument_producer(confluent_kafka.Producer(settings), provider("shop"))
for number in range(MESSAGES):
    producer.produce("orders", str(number))
producer.flush()

ConfluentKafkaInstrumentor().instrument(tracer_provider=provider("billing"))
consumer = confluent_kafka.Consumer({**settings, "group.id": "billing", "auto.offset.reset": "earliest"})
consumer.subscribe(["orders"])
for _ in range(MESSAGES):
    while (message := consumer.poll(0.5)) is None:
        pass
    start, failed = time.monotonic(), False
    try:
        handle(int(message.value()))
    except ValueError as error:
        # The instrumentation cannot see the handler.
        trace.get_current_span().set_status(trace.StatusCode.ERROR, str(error))
        failed = True
    count("billing", failed, endpoint="orders process", seconds=time.monotonic() - start)
consumer.close()
