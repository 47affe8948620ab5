"""billing_system.py DIRECTORY STEP [SPANS]: a step in the life of acme, with a client from openapi-python-client.

The cluster of the guide "Run spanmill for many tenants" has to run in the directory.
"""

import importlib
import inspect
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import httpx

os.chdir(sys.argv[1])
sys.path.insert(0, sys.argv[1])
NODES = [f"http://127.0.0.{node}:3200" for node in (1, 2, 3)]
ADMIN = "http://127.0.0.1:3201"
DESCRIPTION = httpx.get(f"{NODES[0]}/api/v1/openapi.json", trust_env=False)


def generate():
    Path("openapi.json").write_text(DESCRIPTION.text)
    # The hooks only format the code.
    Path("generator.yaml").write_text("post_hooks: []")
    options = ["--path=openapi.json", "--config=generator.yaml", "--meta=none", "--output-path=generated"]
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning", *options]
    subprocess.run(command, check=True, stdout=sys.stderr)
    importlib.invalidate_caches()


def request(operation, url=NODES[0], sender="billing", **arguments):
    """Calls a generated function, for acme if it takes a tenant."""
    function = importlib.import_module(f"generated.api.default.{operation}").sync_detailed
    parameters = inspect.signature(function, eval_str=True).parameters
    if "tenant" in parameters:
        arguments["tenant"] = "acme"
    if "body" in parameters:
        arguments["body"] = parameters["body"].annotation.from_dict(arguments["body"])
    token = Path(f"{sender}.token").read_text().strip()
    generated = importlib.import_module("generated")
    with generated.AuthenticatedClient(url, token, httpx_args={"trust_env": False}) as client:
        return function(client=client, **arguments)


def call(operation, **arguments):
    response = request(operation, **arguments)
    assert response.status_code == 200, f"{operation}: {response.status_code} {response.content}"
    return response.parsed


def wait_for(read, want):
    deadline = time.monotonic() + float(os.environ.get("SPANMILL_TEST_PATIENCE", "120"))
    while (got := read()) != want:
        assert time.monotonic() < deadline, f"got {got}, want {want}"
        time.sleep(0.2)


def customer_gets(status):
    wait_for(lambda: {request("list_settings", url, "acme").status_code for url in NODES}, {status})


def invoice():
    months = {Path("first-month").read_text(), call("get_usage").month}
    rows = [row for month in months for row in call("get_usage", month=month).tenants]
    return sum(row.usage.spans for row in rows if row.tenant == "acme")


def sign_up():
    generate()
    Path("first-month").write_text(call("get_usage").month)
    call("create_tenant", body={"plan": "free"})
    assert [(row.tenant, row.plan) for row in call("list_tenants").tenants] == [("acme", "free")]
    first = call("issue_token", body={"roles": ["write", "read"]}).issued
    Path("acme.token").write_text(first.token)
    second = call("rotate_token", body={"id": first.id, "overlap": "1h"}).issued
    customer_gets(200)
    call("revoke_token", body={"id": first.id})
    customer_gets(401)
    Path("acme.token").write_text(second.token)
    customer_gets(200)
    call("replace_overrides", if_match="*", body={"settings": {"plan": "pro"}})
    call("roll_back_overrides", body={})
    assert call("get_tenant").plan == "free"


def upgrade():
    call("change_overrides", body={"settings": {"plan": "pro"}})
    assert call("get_tenant", sender="acme").plan == "pro"
    # The client has to parse each response, and empty lists would prove nothing.
    wait_for(lambda: bool(call("get_service_map").edges), True)
    call("create_plan", plan="team", body={"settings": {"metrics_generator": {"max_active_series": 900}}})
    for path, methods in DESCRIPTION.json()["paths"].items():
        if "get" in methods:
            operation = re.sub("([A-Z])", r"_\1", methods["get"]["operationId"]).lower()
            arguments = {"name": "cart"} if operation in ("get_service", "inspect_service") else {}
            if "{plan}" in path:
                arguments = {"plan": "team"}
            if operation == "export_backup_part":
                arguments = {"name": call("list_backup_parts", url=ADMIN).parts[0]}
            call(operation, url=ADMIN, **arguments)


def leave(spans):
    for operation, status in (("suspend_tenant", 403), ("resume_tenant", 200), ("suspend_tenant", 403)):
        call(operation, body={})
        customer_gets(status)
    wait_for(invoice, int(spans))
    assert not call("delete_tenant", url=ADMIN, body={"tenant": "acme"}).left
    customer_gets(401)
    call("allow_tenant", url=ADMIN, body={"tenant": "acme"})
    assert invoice() == int(spans), invoice()


{"sign_up": sign_up, "upgrade": upgrade, "leave": leave}[sys.argv[2]](*sys.argv[3:])
