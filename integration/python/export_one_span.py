"""Exports one span over HTTP with the OpenTelemetry SDK, and fails if the SDK gives up.

usage: export_one_span.py ENDPOINT

The timeout is so long that only the SDK's number of attempts limits its retries.
"""

import sys

from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SpanExportResult

span = TracerProvider().get_tracer("shop").start_span("GET /")
span.end()
if OTLPSpanExporter(sys.argv[1], timeout=120).export([span]) != SpanExportResult.SUCCESS:
    sys.exit("the SDK has dropped the span")
