"""record.py [NAME...]: records the spans and the own counts of applications, or of all, in testdata/libraries/NAME.

`make record-libraries` runs it. Each line of spans.jsonl is an OTLP/JSON `ResourceSpans` with one span, in the order of
their arrival. Stack traces and what describes this machine are removed.
"""

import base64
import getpass
import gzip
import json
import socket
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from run import APPLICATIONS, ROOT, TOOLS, as_json, run

# The prefixes of the resource's attributes that are kept.
RESOURCE_KEYS = ("service.name", "telemetry.")
REMOVED_KEYS = {"exception.stacktrace", "celery.hostname", "celery.origin"}


class Receiver(BaseHTTPRequestHandler):
    """Receives OTLP/HTTP with protobuf."""

    bodies: list[bytes] = []

    def do_POST(self) -> None:
        length = self.headers["Content-Length"]
        body = self.rfile.read(int(length)) if length else b"".join(self.chunks())
        self.bodies.append(gzip.decompress(body) if self.headers["Content-Encoding"] == "gzip" else body)
        self.send_response(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    def chunks(self) -> Iterator[bytes]:
        while size := int(self.rfile.readline(), 16):
            yield self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()

    def log_message(self, format: str, *args: Any) -> None:
        pass


def cleaned(value: Any) -> Any:
    """Removes the attributes in REMOVED_KEYS, and writes ids in hexadecimal, as OTLP/JSON does."""
    if isinstance(value, list):
        return [cleaned(item) for item in value if not (isinstance(item, dict) and item.get("key") in REMOVED_KEYS)]
    if isinstance(value, dict):
        ids = ("traceId", "spanId", "parentSpanId")
        return {key: base64.b64decode(item).hex() if key in ids else cleaned(item) for key, item in value.items()}
    return value


def lines(body: bytes) -> Iterator[str]:
    request = cleaned(MessageToDict(ExportTraceServiceRequest.FromString(body), use_integers_for_enums=True))
    for resource_spans in request.get("resourceSpans", []):
        resource = resource_spans["resource"]
        attributes = [item for item in resource["attributes"] if item["key"].startswith(RESOURCE_KEYS)]
        for scope_spans in resource_spans["scopeSpans"]:
            for span in scope_spans["spans"]:
                line = {"resource": {"attributes": attributes}, "scopeSpans": [{**scope_spans, "spans": [span]}]}
                yield json.dumps(line, separators=(",", ":")) + "\n"


def record(name: str, endpoint: str) -> None:
    Receiver.bodies.clear()
    truth = run(name, endpoint)
    spans = "".join(line for body in Receiver.bodies for line in lines(body))
    for private in (str(ROOT), str(TOOLS), socket.gethostname(), f"/{getpass.getuser()}/"):
        if private != "localhost" and private in spans:
            sys.exit(f"the spans of {name} contain {private!r}: add its attribute to REMOVED_KEYS")
    directory = ROOT / "integration/testdata/libraries" / name
    directory.mkdir(parents=True, exist_ok=True)
    (directory / "spans.jsonl").write_text(spans)
    (directory / "truth.json").write_text(as_json(truth))
    print(f"{name}: {len(spans.splitlines())} spans, {sum(row['requests'] for row in truth)} requests")


if __name__ == "__main__":
    server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for application in sys.argv[1:] or APPLICATIONS:
        record(application, f"http://127.0.0.1:{server.server_port}/v1/traces")
