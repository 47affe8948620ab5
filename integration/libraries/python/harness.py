"""What the Python applications share: the SDK, the truth (see ../run.py), and a server for ASGI."""

import json
import socket
import sys
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import uvicorn
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor


def provider(service: str) -> TracerProvider:
    """Returns the SDK of a service. It exports its last spans when the process exits."""
    sdk = TracerProvider(resource=Resource.create({"service.name": service}))
    sdk.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
    return sdk


def count(service: str, failed: bool, **more: Any) -> None:
    # Celery replaces `sys.stdout`. One write keeps the lines of threads apart.
    sys.__stdout__.write(json.dumps({"service": service, "failed": failed, **more}) + "\n")


def call(url: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> int:
    """Makes a request without instrumentation, and returns the status code."""
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, headers or {})) as response:
            response.read()
            return response.status
    except urllib.error.HTTPError as error:
        return error.code


@contextmanager
def serving(application: Any) -> Iterator[str]:
    """Serves an ASGI application, and yields `host:port`."""
    listener = socket.create_server(("127.0.0.1", 0))
    server = uvicorn.Server(uvicorn.Config(application, log_level="critical"))
    thread = threading.Thread(target=server.run, args=([listener],))
    thread.start()
    try:
        yield f"127.0.0.1:{listener.getsockname()[1]}"
    finally:
        server.should_exit = True
        thread.join()
