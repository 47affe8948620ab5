"""Stages outages in a real application, each for a tenant of its own, and checks that each fault really happened.

usage: stage_outages.py OTLP_URL SERIES_URL PORTS JAVA...

SERIES_URL is spanmill's page of generated series, PORTS is JSON with a free port for each service, and JAVA is the
command that runs Checkout.java with the agent. The output is JSON: what the application counted for each tenant.
"""

import json
import math
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import journal
from relay import Relay, Seen
from shop import SERVICES, SLOW_PARTNER_SECONDS, Shop, faults, wait_until

# The default `decision_wait` of the Collector's tail sampler.
TAIL_SAMPLER_SECONDS = 30
UNKNOWN_URLS = 400


class Stage:
    """The current part of the application's run. Its spans go to one tenant."""

    def __init__(self, tenant: str, shop: Shop, relay: Relay, series_url: str) -> None:
        self.tenant, self.shop, self.relay, self.series_url = tenant, shop, relay, series_url
        self.first = len(journal.read())
        relay.tenant, relay.hold_seconds = tenant, 0

    def entries(self, *kinds: str, **fields: object) -> list[dict]:
        entries = journal.read()[self.first :]
        return [entry for entry in entries if entry["kind"] in kinds and fields.items() <= entry.items()]

    def spans(self, service: str, kind: str) -> list[Seen]:
        return [span for span in self.relay.of(self.tenant) if (span.service, span.kind) == (service, kind)]

    def errors(self, server: str) -> Counter:
        return Counter(entry["error"] for entry in self.entries("client", server=server, failed=True))

    def buy(self, times: int, status: int, at_once: int = 2) -> None:
        statuses = self.shop.visit(["/buy"] * times, at_once)
        assert statuses == [status] * times, f"{self.tenant}: {statuses}"
        self.wait_for_spans()

    def wait_for_spans(self) -> None:
        """Waits until the relay has exactly one span for each side of a call in the journal."""

        def missing() -> dict:
            sides = Counter((entry["service"], entry["kind"]) for entry in self.entries("client", "server"))
            sides.subtract((span.service, span.kind) for span in self.relay.of(self.tenant))
            return {side: count for side, count in sides.items() if count}

        wait_until(lambda: not missing(), lambda: f"spans of {self.tenant}: {missing()}")

    def scan_until_limit(self) -> None:
        statuses = self.shop.visit([f"/wp-admin/{number}.php" for number in range(UNKNOWN_URLS)])
        assert set(statuses) == {404}, statuses
        self.wait_for_spans()
        names = {span.name for span in self.spans("frontend", "server")}
        assert len(names) >= UNKNOWN_URLS, f"the URLs are not in the names of spans: {names}"
        wait_until(self.has_overflow, lambda: f"{self.tenant} to reach its limit")

    def has_overflow(self) -> bool:
        url = urlsplit(self.series_url)
        with closing(HTTPConnection(url.netloc)) as connection:
            connection.request("GET", url.path, headers={"X-Scope-OrgID": self.tenant})
            return b'metric_overflow="true"' in connection.getresponse().read()

    def truth(self) -> dict:
        def count(entries: list[dict], *fields: str) -> list[dict]:
            groups: dict[tuple, list[bool]] = {}
            for entry in entries:
                groups.setdefault(tuple(entry[field] for field in fields), []).append(entry["failed"])
            return [{"key": key, "calls": len(failed), "failed": sum(failed)} for key, failed in groups.items()]

        def p95(entries: list[dict]) -> float:
            return sorted(entry["seconds"] for entry in entries)[math.ceil(0.95 * len(entries)) - 1]

        return {
            "edges": count(self.entries("client", "visit"), "service", "server"),
            "spans": count(self.entries("client", "server"), "service", "kind"),
            # A client span is longer than the server's work, and shorter than what its caller measured around it.
            "p95": {
                server: [p95(self.entries("work", service=server)), p95(self.entries("client", server=server))]
                for server in ("database", "partner")
            },
        }


def healthy(stage: Stage) -> None:
    stage.buy(30, 200, at_once=1)


def tail_sampler(stage: Stage) -> None:
    stage.relay.hold_seconds = TAIL_SAMPLER_SECONDS
    stage.buy(10, 200)
    with faults("inventory fails"):
        stage.buy(10, 500)


def slow_database(stage: Stage) -> None:
    with faults("database is slow"):
        stage.buy(20, 200)
    assert min(entry["seconds"] for entry in stage.entries("work", service="database")) >= 0.040


def external_api(stage: Stage) -> None:
    stage.buy(5, 200)
    with faults("partner fails"):
        stage.buy(15, 500)
    with faults("partner is slow"):
        stage.buy(10, 200, at_once=10)
    assert stage.errors("partner") == {"503": 30}, stage.errors("partner")
    assert sum(call["seconds"] >= SLOW_PARTNER_SECONDS for call in stage.entries("client", server="partner")) >= 20


def scanner(stage: Stage) -> None:
    # The scanner comes first, so that the other services need new series when the limit is already reached.
    stage.scan_until_limit()
    stage.buy(10, 200)


def errors_at_limit(stage: Stage) -> None:
    stage.buy(5, 200)
    stage.scan_until_limit()
    with faults("inventory fails"):
        stage.buy(20, 500)
    assert stage.errors("inventory") == {"500": 40}, stage.errors("inventory")


def service_down(stage: Stage) -> None:
    stage.buy(5, 200)
    stage.shop.kill("inventory", "pricing")
    stage.buy(20, 500)
    assert stage.errors("inventory") == {"ConnectionError": 20, "ConnectException": 20}, stage.errors("inventory")
    assert stage.errors("pricing") == {"UNAVAILABLE": 20}, stage.errors("pricing")
    stage.shop.start("inventory", "pricing")
    stage.buy(5, 200)
    assert (len(stage.spans("inventory", "server")), len(stage.spans("pricing", "server"))) == (20, 10)


def service_hangs(stage: Stage) -> None:
    stage.buy(5, 200)
    with faults("inventory hangs", "pricing hangs"):
        stage.buy(20, 500, at_once=10)
    for service, calls in (("inventory", 40), ("pricing", 20)):
        errors = stage.errors(service)
        timeouts = sum(count for error, count in errors.items() if "Timeout" in error or error == "DEADLINE_EXCEEDED")
        assert timeouts == calls, errors
        # Not all of them: on a busy machine, a call can time out before it is sent.
        assert any(span.seconds >= 30 for span in stage.spans(service, "server")), f"{service} did not hang"


# The tail sampler is first, so that it holds its spans during the other stages.
STAGES: dict[str, Callable[[Stage], None]] = {
    "tail-sampler": tail_sampler,
    "healthy": healthy,
    "slow-database": slow_database,
    "external-api": external_api,
    "scanner": scanner,
    "errors-at-limit": errors_at_limit,
    "service-down": service_down,
    "service-hangs": service_hangs,
}


def main() -> None:
    otlp_url, series_url, ports, *java = sys.argv[1:]
    relay = Relay(otlp_url)
    shop = Shop(json.loads(ports), java, relay.url)
    truth = {}
    for tenant, run in STAGES.items():
        stage = Stage(tenant, shop, relay, series_url)
        run(stage)
        truth[tenant] = stage.truth()
    wait_until(lambda: all(span.forwarded for span in relay.spans), lambda: "spanmill to take all spans")
    assert min(span.forwarded - span.end for span in relay.of("tail-sampler")) >= TAIL_SAMPLER_SECONDS
    shop.kill(*SERVICES)
    print(json.dumps({"partner": f"127.0.0.1:{shop.ports['partner']}", "tenants": truth}))


with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    main()
