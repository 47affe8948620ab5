"""Compares the CPU time of requests with many tenants, and of requests with a header, in alternating runs.

usage: measure_mixed_requests.py SPANMILL [EARLIER_SPANMILL]

It prints the median and the range of each ratio. Requests with a header are compared with the earlier program.
"""

import http.client
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from clean_root import PATIENCE, equal, eventually
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

ROUNDS = 15
SPANS_OF_A_RUN = 100_000
SPANS_OF_A_TENANT = 20
UNSET_TRACE_ID = b"#" * 16


def part(tenant):
    """Returns a request with the spans of one tenant. Joined requests are a valid request."""
    request, now = ExportTraceServiceRequest(), time.time_ns()
    resource = request.resource_spans.add()
    for key, value in [("service.name", "shop"), ("k8s.namespace.name", tenant)]:
        resource.resource.attributes.add(key=key).value.string_value = value
    spans = resource.scope_spans.add().spans
    for number in range(SPANS_OF_A_TENANT):
        span = spans.add(trace_id=UNSET_TRACE_ID, span_id=os.urandom(8), name=f"GET /{number % 5}", kind=2)
        span.start_time_unix_nano, span.end_time_unix_nano = now - 5_000_000, now
        for key in range(10):
            span.attributes.add(key=f"attribute.{key}").value.string_value = "a value of usual length"
    return request.SerializeToString()


def with_new_traces(body):
    """Sets the trace ids. spanmill would skip a repeated request as a retry."""
    first, *others = body.split(UNSET_TRACE_ID)
    return first + b"".join(os.urandom(16) + other for other in others)


@contextmanager
def running(program, distributor):
    """Runs spanmill. Yields its process id and its port for OTLP."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # A bound socket that does not listen keeps its port free for spanmill.
        sockets = [stack.enter_context(socket.socket()) for _ in range(4)]
        for held in sockets:
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            held.bind(("127.0.0.1", 0))
        api, grpc, admin, otlp = [held.getsockname()[1] for held in sockets]
        receivers = {"otlp": {"protocols": {"http": {"endpoint": f"127.0.0.1:{otlp}"}}}}
        defaults = {
            "ingestion": {"rate_limit_bytes": 10**10, "burst_size_bytes": 10**10},
            "metrics_generator": {"processors": ["span-metrics"], "collection_interval": "5m"},
        }
        config = {
            "multitenancy_enabled": True,
            "server": {"http_listen_port": api, "grpc_listen_port": grpc, "admin_listen_port": admin},
            "distributor": {"receivers": receivers, **distributor},
            "overrides": {"defaults": defaults},
        }
        (directory / "spanmill.yaml").write_text(json.dumps(config))
        command = [Path(program).resolve(), "--config.file=spanmill.yaml", "--log.level=error"]
        process = stack.enter_context(subprocess.Popen(command, cwd=directory))
        stack.callback(process.kill)
        eventually(lambda: cpu_time((process.pid, otlp), [("first", part("first"))]))
        yield process.pid, otlp


def cpu_time(spanmill, requests):
    """Returns the nanoseconds of CPU time for requests, each given by its header and its body."""
    pid, port = spanmill
    # The clock of another process, as clock_getcpuclockid(3) returns it.
    clock = ~pid << 3 | 2
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    start = time.clock_gettime_ns(clock)
    for tenant, body in requests:
        headers = {"Content-Type": "application/x-protobuf"} | ({"X-Scope-OrgID": tenant} if tenant else {})
        connection.request("POST", "/v1/traces", with_new_traces(body), headers)
        response = connection.getresponse()
        # A partial success would have a body.
        equal((response.status, response.read()), (200, b""))
    connection.close()
    return time.clock_gettime_ns(clock) - start


def compare(name, tenants, first, second):
    """Prints the ratio of two loads. Each is a process, and whether its requests are mixed."""
    ratios = []
    for turn in range(ROUNDS + 1):
        separate = [(f"team-{number}", part(f"team-{number}")) for number in range(tenants)]
        mixed = [(None, b"".join(body for _, body in separate))]
        repeats = SPANS_OF_A_RUN // (tenants * SPANS_OF_A_TENANT)
        order = -1 if turn % 2 else 1
        loads = [(spanmill, mixed if is_mixed else separate) for spanmill, is_mixed in [first, second][::order]]
        times = [cpu_time(spanmill, requests * repeats) for spanmill, requests in loads][::order]
        # The first turn creates the tenants and their series.
        if turn > 0:
            ratios.append(times[0] / times[1])
    print(f"{name}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})", flush=True)


def main(program, earlier=None):
    by_attribute = {"tenant": {"from": "attribute", "attributes": ["k8s.namespace.name"], "id": "unassigned"}}
    if earlier:
        with running(program, {}) as current, running(earlier, {}) as before:
            compare("with a header, against the earlier program", 10, (current, False), (before, False))
    for tenants in [10, 100, 1_000]:
        with running(program, by_attribute) as spanmill:
            compare(f"{tenants} tenants, mixed against separate", tenants, (spanmill, True), (spanmill, False))


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
