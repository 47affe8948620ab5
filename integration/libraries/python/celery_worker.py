"""A Celery worker with a queue in memory. One task starts another in the same service."""

import logging
import threading
import time

from celery import Celery
from celery.contrib.testing.worker import start_worker
from harness import count, provider
from opentelemetry.instrumentation.celery import CeleryInstrumentor

ORDERS = 12

logging.disable()
CeleryInstrumentor().instrument(tracer_provider=provider("worker"))
application = Celery("worker", broker="memory://", broker_transport_options={"polling_interval": 0.05})
finished = threading.Semaphore(0)


def work(task: str, fails: bool) -> None:
    start = time.monotonic()
    time.sleep(0.05)
    count("worker", fails, endpoint=f"run/{task}", seconds=time.monotonic() - start)
    if fails:
        raise ConnectionError("the provider is down")


@application.task(name="charge")
def charge(order: int) -> None:
    send_receipt.delay(order)
    work("charge", fails=order % 4 == 0)


@application.task(name="send_receipt")
def send_receipt(order: int) -> None:
    finished.release()
    work("send_receipt", fails=order % 3 == 0)


# The worker finishes its current task before it stops.
with start_worker(application, perform_ping_check=False, shutdown_timeout=120):
    for order in range(ORDERS):
        charge.delay(order)
    for _ in range(ORDERS):
        finished.acquire()
