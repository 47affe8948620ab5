"""Runs a shop of four instrumented services, a database, and a server without spans.

    user -> frontend (Flask) -> pricing (gRPC)
                             -> inventory (Flask) -> database (SQLite)
                             -> partner (no spans)
                             -> checkout (Java) -> inventory
                                                -> partner

All processes share the working directory. It has their journal, and a file in `faults` for each current fault.
"""

import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import journal
from relay import Handler, Server

SERVICES = ["checkout", "frontend", "inventory", "pricing"]
SLOW_PARTNER_SECONDS = 0.5
FAULTS = Path("faults")
# Longer than in other tests, because a wait can include a hang, or the start of a JVM with its agent.
PATIENCE = 3 * int(os.environ.get("SPANMILL_TEST_PATIENCE", "120"))


def wait_until(is_done: Callable[[], bool], describe: Callable[[], str]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not is_done():
        assert time.monotonic() < deadline, f"waited {PATIENCE} s for {describe()}"
        time.sleep(0.2)


@contextmanager
def faults(*names: str) -> Iterator[None]:
    for name in names:
        (FAULTS / name).touch()
    yield
    for name in names:
        (FAULTS / name).unlink()


class Partner(Handler):
    def do_GET(self) -> None:
        start = time.monotonic()
        if (FAULTS / "partner is slow").exists():
            time.sleep(SLOW_PARTNER_SECONDS)
        failed = (FAULTS / "partner fails").exists()
        journal.record("partner", "work", failed, seconds=time.monotonic() - start)
        self.respond(503 if failed else 200)


class Shop:
    def __init__(self, ports: dict[str, int], java: list[str], otlp_url: str) -> None:
        FAULTS.mkdir()
        journal.FILE.touch()
        self.ports = {**ports, "partner": Server(0, Partner).server_port}
        self.java, self.otlp_url = java, otlp_url
        self.processes: dict[str, subprocess.Popen] = {}
        self.start(*SERVICES)

    def command(self, service: str) -> list[str | Path]:
        if service == "checkout":
            return [*self.java, *(str(self.ports[name]) for name in ("checkout", "inventory", "partner"))]
        instrument = Path(sys.executable).with_name("opentelemetry-instrument")
        script = Path(__file__).with_name("services.py")
        return [sys.executable, instrument, sys.executable, script, service, json.dumps(self.ports)]

    def start(self, *services: str) -> None:
        for service in services:
            # Nothing is inherited, so that no proxy or OTEL_ variable of the machine applies.
            variables = {
                "OTEL_SERVICE_NAME": service,
                "OTEL_EXPORTER_OTLP_ENDPOINT": self.otlp_url,
                "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
                "OTEL_METRICS_EXPORTER": "none",
                "OTEL_LOGS_EXPORTER": "none",
                "OTEL_BSP_SCHEDULE_DELAY": "200",
            }
            # The pipe ends the service even if this process is killed.
            self.processes[service] = subprocess.Popen(
                self.command(service), env=variables, stdin=subprocess.PIPE, stdout=sys.stderr
            )
        wait_until(lambda: all(map(self.listens, services)), lambda: f"the start of {services}")

    def listens(self, service: str) -> bool:
        assert self.processes[service].poll() is None, f"{service} has ended"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.ports[service])) == 0

    def kill(self, *services: str) -> None:
        for service in services:
            self.processes[service].kill()
            self.processes.pop(service).wait()

    def visit(self, paths: list[str], at_once: int = 2) -> list[int]:
        """Requests pages as a user without tracing, and returns their status codes."""

        def get(path: str) -> int:
            with closing(HTTPConnection("127.0.0.1", self.ports["frontend"], timeout=PATIENCE)) as connection:
                connection.request("GET", path)
                status = connection.getresponse().status
            journal.record("user", "visit", status >= 500, server="frontend")
            return status

        with ThreadPoolExecutor(at_once) as users:
            return list(users.map(get, paths))
