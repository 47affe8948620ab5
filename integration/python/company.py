"""Traces of a company with about 300 services in 12 namespaces, for the pages of a large system."""

import json
import os
import random
import time
import urllib.request
from typing import Any

TEAMS = "accounts billing catalog checkout delivery fraud identity loyalty media pricing search support".split()
JOBS = """api reader writer planner rules cache history export importer indexer notifier scheduler audit reports
    settings sync validator ranking quotas archive webhooks templates recommendations locks metadata""".split()
DATABASE = "billing-production.cluster-c9akciq32xyz.eu-central-1.rds.example.com"


def send_trace(otlp: str, tenant: str, has_namespaces: bool, failing: tuple[str, ...] = ()) -> None:
    """Sends one trace of 723 spans through all services. The callers of a failing service fail, too."""
    now, trace_id, choices = time.time_ns(), os.urandom(16).hex(), random.Random(1)
    spans: dict[str, list[dict[str, Any]]] = {}
    parents: dict[str, dict[str, Any]] = {}

    def add(service: str, kind: int, parent: dict[str, Any]) -> dict[str, Any]:
        span: dict[str, Any] = {
            "traceId": trace_id,
            "spanId": os.urandom(8).hex(),
            "parentSpanId": parent.get("spanId", ""),
            "name": "GET /items" if kind == 2 else "GET",
            "kind": kind,
            "startTimeUnixNano": str(now - choices.randint(3, 90) * 10**6),
            "endTimeUnixNano": str(now),
        }
        spans.setdefault(service, []).append(span)
        parents[span["spanId"]] = parent
        failed = span
        while failed and service in failing and kind == 2:
            failed["status"] = {"code": 2}
            failed = parents[failed["spanId"]]
        return span

    def call(client: str, server: str) -> None:
        add(server, 2, add(client, 3, spans[client][0]))

    add("gateway", 2, {})
    for number, team in enumerate(TEAMS):
        call("gateway" if number < 4 else f"{TEAMS[number % 4]}-api", f"{team}-api")
        for place, job in enumerate(JOBS[1:]):
            call(f"{team}-{JOBS[place // 3]}", f"{team}-{job}")
    for _ in range(60):
        client = f"{choices.choice(TEAMS)}-{choices.choice(JOBS[:8])}"
        call(client, f"{choices.choice(TEAMS)}-{choices.choice(JOBS[8:])}")
    for service, database in (("billing-writer", DATABASE), ("search-indexer", "documents")):
        add(service, 3, spans[service][0])["attributes"] = attributes({"db.system": "mysql", "db.name": database})

    resources = []
    for service, own in spans.items():
        resource = {"service.name": service, "k8s.namespace.name": service.split("-")[0] if has_namespaces else ""}
        resources.append({"resource": {"attributes": attributes(resource)}, "scopeSpans": [{"spans": own}]})
    headers = {"Content-Type": "application/json", "X-Scope-OrgID": tenant}
    request = urllib.request.Request(otlp, json.dumps({"resourceSpans": resources}).encode(), headers)
    urllib.request.urlopen(request).close()


def attributes(values: dict[str, str]) -> list[dict[str, Any]]:
    return [{"key": key, "value": {"stringValue": value}} for key, value in values.items()]
