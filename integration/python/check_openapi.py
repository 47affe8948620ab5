"""check_openapi.py ADMIN_URL: calls every operation of spanmill's OpenAPI description, and validates the responses.

The tenant acme has to be sending spangen's web shop.
"""

import sys
import time

import requests
from jsonschema import Draft202012Validator

URL = sys.argv[1]
SESSION = requests.Session()
SESSION.trust_env = False


def forbid_other_fields(schema):
    """Makes a schema strict. The description allows further fields, but only for later versions."""
    if schema.get("type") == "object" and "properties" in schema:
        schema.setdefault("additionalProperties", False)
    return schema


DESCRIPTION = SESSION.get(f"{URL}/api/v1/openapi.json").json(object_hook=forbid_other_fields)
COMPONENTS = DESCRIPTION["components"]
OPERATIONS = {
    operation["operationId"]: (method, path, operation)
    for path, methods in DESCRIPTION["paths"].items()
    for method, operation in methods.items()
}
succeeded = set()


def validate(value, schema):
    Draft202012Validator({**schema, "components": COMPONENTS}).validate(value)


def call(name, status=200, body=None, arguments=None):
    """Builds a request from the description alone, as a generated client does."""
    method, path, operation = OPERATIONS[name]
    given = {"tenant": "acme", "plan": "basic", **(arguments or {})}
    places = {"path": {}, "query": {}, "header": {}}
    for parameter in operation["parameters"]:
        value = given.pop(parameter["name"], None)
        if value is not None:
            validate(value, parameter["schema"])
            places[parameter["in"]][parameter["name"]] = "true" if value is True else value
    assert set(given) <= {"tenant", "plan"}, f"{name} does not describe {given}"
    if body is not None:
        validate(body, operation["requestBody"]["content"]["application/json"]["schema"])
    url = URL + path.format(**places["path"])
    response = SESSION.request(method, url, params=places["query"], headers=places["header"], json=body)
    assert response.status_code == status, f"{name}: {response.status_code} {response.text}"

    described = operation["responses"][str(status)]
    if "$ref" in described:
        described = COMPONENTS["responses"][described["$ref"].split("/")[-1]]
    content_type = response.headers["content-type"].split(";")[0]
    result = response.json() if content_type == "application/json" else response.text
    validate(result, described["content"][content_type]["schema"])
    if status == 200:
        succeeded.add(name)
    return result


def check_changes():
    dimension = {"metrics_generator": {"processor": {"span_metrics": {"dimensions": ["http.route"]}}}}
    assert call("changeOverrides", body={"settings": dimension}, arguments={"dry_run": True, "for": "1s"})["preview"]
    change = {"settings": {"metrics_generator": {"max_active_series": 900}}, "expires_in": "1h", "comment": "test"}
    call("replaceOverrides", 428, change)
    call("replaceOverrides", 200, change, {"If-Match": "0"})
    call("replaceOverrides", 412, change, {"If-Match": "0"})
    assert call("getOverrides")["expiring"]
    call("changeOverrides", 400, {"settings": {"unknown": 1}})
    call("rollBackOverrides", 404, {"version": 99})
    call("rollBackOverrides", 200, {})
    call("changeOverrides", 200, {**change, "name": "sale"})
    call("changeOverrides", 409, {"settings": dimension, "name": "sale"})
    assert call("undoChange", 200, {"name": "sale"})["of_version"]


def check_plans():
    change = {"settings": {"metrics_generator": {"max_active_series": 900}}}
    call("changePlan", 404, change)
    call("createPlan", 200, {"settings": {}})
    call("createPlan", 409, {"settings": {}})
    call("replacePlan", 200, change, {"If-Match": "1"})
    call("rollBackPlan", 200, {})
    assert call("changePlan", 200, change, {"dry_run": True})["plan"]["in_api"]
    call("deletePlan", 200, {"name": "tidy"})
    assert call("undoPlanChange", 200, {"name": "tidy"})["stored"]


def check_reads():
    while not call("inspectService", arguments={"name": "cart"})["spans"]:
        time.sleep(0.2)
    call("getService", arguments={"name": call("listServices")["services"][0]["name"]})
    call("getService", 404, arguments={"name": "nothing"})
    call("getCardinality", arguments={"drop": "span_name", "enable": "host-info", "for": "1s", "sketches": True})
    call("getTenant", 404, arguments={"tenant": "silent", "scope": "node"})
    call("getProblems", 401, arguments={"tenant": None})
    call("listTenants", 400, arguments={"sort": "color"})
    for name, (method, _, operation) in OPERATIONS.items():
        if method == "get":
            needs_query = any(each["required"] and each["in"] == "query" for each in operation["parameters"])
            call(name, 400 if needs_query else 200)


def check_account():
    tenant = {"tenant": "hooli"}
    call("createTenant", 200, {}, tenant)
    call("createTenant", 409, {}, tenant)
    first = call("issueToken", 200, {"roles": ["write"], "expires_in": "90d"}, tenant)["issued"]["id"]
    call("rotateToken", 200, {"id": first, "overlap": "1h"}, tenant)
    call("revokeToken", 200, {"id": first}, tenant)
    call("revokeToken", 404, {"id": first}, tenant)
    call("suspendTenant", 200, {"comment": "unpaid"}, tenant)
    assert call("listTenants", arguments={"state": "suspended", "search": "hoo"})["total"] == 1
    call("resumeTenant", 200, {}, tenant)


def check_backup():
    for name in call("listBackupParts")["parts"]:
        part = call("exportBackupPart", arguments={"name": name})
        assert not call("importBackupPart", 200, part)["is_changed"]


def check_log_level():
    level = {"level": "debug", "components": ["deletion"], "expires_in": "1h"}
    assert call("setLogLevel", 200, level, {"scope": "node"})["nodes"][0]["temporary"]
    call("setLogLevel", 400, {"level": "debug", "expires_in": "1y"})
    assert not call("resetLogLevel")["nodes"][0]["temporary"]


def check_deletion():
    tenant = {"tenant": "globex"}
    call("allowTenant", 404, tenant, tenant)
    call("deleteTenant", 415, None, tenant)
    call("deleteTenant", 200, tenant, tenant)
    call("allowTenant", 200, tenant, tenant)


# Empty lists would match any schema.
while not call("getServiceMap")["edges"]:
    time.sleep(0.2)
check_changes()
check_plans()
check_reads()
check_account()
check_backup()
check_log_level()
check_deletion()
assert succeeded == set(OPERATIONS), f"add calls of {set(OPERATIONS) - succeeded}"
