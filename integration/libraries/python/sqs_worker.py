"""A worker with the boto3sqs instrumentation, and moto as its queue. Polls return no message, one or several."""

import logging
import time

import boto3
from harness import count, provider
from moto.server import ThreadedMotoServer
from opentelemetry import trace
from opentelemetry.instrumentation.boto3sqs import Boto3SQSInstrumentor


def handle(number: int) -> None:
    time.sleep(0.05)
    if number % 3 == 0:
        raise ValueError("no such customer")


logging.getLogger("werkzeug").disabled = True
moto = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
moto.start()
Boto3SQSInstrumentor().instrument(tracer_provider=provider("worker"))
sqs = boto3.client(
    "sqs",
    endpoint_url=f"http://127.0.0.1:{moto.get_host_and_port()[1]}",
    region_name="us-east-1",
    aws_access_key_id="dummy",
    aws_secret_access_key="dummy",
)
queue = sqs.create_queue(QueueName="orders", Attributes={"VisibilityTimeout": "3600"})["QueueUrl"]
numbers = iter(range(100))
for size in (1, 0, 3, 0, 1, 1, 0, 5, 0, 4):
    for _ in range(size):
        sqs.send_message(QueueUrl=queue, MessageBody=str(next(numbers)))
    response = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=1)
    # For this instrumentation, the processing of all messages of a poll starts when the poll returns.
    start = time.monotonic()
    for message in response.get("Messages", []):
        failed = False
        try:
            handle(int(message["Body"]))
        except ValueError as error:
            # The instrumentation cannot see the handler.
            trace.get_current_span().set_status(trace.StatusCode.ERROR, str(error))
            failed = True
        count("worker", failed, endpoint="orders process", seconds=time.monotonic() - start)
        # This ends the message's span.
        sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
moto.stop()
