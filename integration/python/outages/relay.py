"""A gateway for OTLP over HTTP. It forwards requests unchanged, for the current tenant, and can hold them back."""

import threading
import time
from dataclasses import dataclass
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span


@dataclass
class Seen:
    """A span that passed the relay."""

    tenant: str
    service: str
    kind: str
    name: str
    seconds: float
    end: float
    # When spanmill got it; None until spanmill has responded.
    forwarded: float | None = None


class Server(ThreadingHTTPServer):
    """An HTTP server on loopback that runs in the background."""

    request_queue_size = 128

    def __init__(self, port: int, handler: type[BaseHTTPRequestHandler]) -> None:
        super().__init__(("127.0.0.1", port), handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    def respond(self, status: int) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


class Relay:
    def __init__(self, otlp_url: str) -> None:
        self.tenant = ""
        self.hold_seconds = 0
        self.spans: list[Seen] = []
        self.target = urlsplit(otlp_url)
        relay = self

        class Export(Handler):
            def do_POST(self) -> None:
                relay.accept(self.rfile.read(int(self.headers["Content-Length"])))
                self.respond(200)

        self.url = f"http://127.0.0.1:{Server(0, Export).server_port}"

    def of(self, tenant: str) -> list[Seen]:
        return [span for span in self.spans if span.tenant == tenant]

    def accept(self, body: bytes) -> None:
        tenant, spans = self.tenant, []
        for group in ExportTraceServiceRequest.FromString(body).resource_spans:
            service = next(pair.value.string_value for pair in group.resource.attributes if pair.key == "service.name")
            for span in (span for scope in group.scope_spans for span in scope.spans):
                kind = Span.SpanKind.Name(span.kind).removeprefix("SPAN_KIND_").lower()
                start, end = span.start_time_unix_nano / 1e9, span.end_time_unix_nano / 1e9
                spans.append(Seen(tenant, service, kind, span.name, end - start, end))
        timer = threading.Timer(self.hold_seconds, self.forward, [tenant, body, spans])
        timer.daemon = True
        timer.start()
        self.spans += spans

    def forward(self, tenant: str, body: bytes, spans: list[Seen]) -> None:
        now = time.time()
        connection = HTTPConnection(self.target.netloc)
        headers = {"Content-Type": "application/x-protobuf", "X-Scope-OrgID": tenant}
        connection.request("POST", self.target.path, body, headers)
        response = connection.getresponse()
        assert response.status == 200, f"spanmill answers {response.status}: {response.read()!r}"
        connection.close()
        for span in spans:
            span.forwarded = now
