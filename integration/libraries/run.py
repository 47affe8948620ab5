#!/usr/bin/env python3
"""run.py NAME: runs an application with real instrumentation, and prints its own counts as JSON.

The spans go to OTEL_EXPORTER_OTLP_TRACES_ENDPOINT, as OTLP/HTTP with protobuf. `make full-test-tools` installs what
the applications need. If that is missing, the exit status is 77, and the message continues "needs".

An application makes its own traffic, and never reads its spans. For each request that it handles, it prints a line of
JSON with these keys:

  service     its `service.name`
  endpoint    what a user would look for in the label `endpoint`; all of a service's lines have it, or none
  failed      whether the service failed. A rejection of the caller's mistake, such as 404, is no failure
  seconds     optional: the time in the handler
  long_lived  optional: whether it is a connection whose duration says nothing about latency
"""

import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TOOLS = Path(os.environ.get("SPANMILL_TOOLS", ROOT / "target/tools"))
ENDPOINT = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
TIMEOUT_SECONDS = 480

# The applications inherit only PATH, so that no proxy, credential or setting of an SDK reaches them.
ENVIRONMENT = {
    "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
    "OTEL_EXPORTER_OTLP_TIMEOUT": "120000",
    "OTEL_LOGS_EXPORTER": "none",
    "OTEL_METRICS_EXPORTER": "none",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    "AWS_EC2_METADATA_DISABLED": "true",
    "FASTMCP_CHECK_FOR_UPDATES": "off",
    "NEXT_TELEMETRY_DISABLED": "1",
}

KAFKA = """
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@{controller}
log.dirs=data
log.cleaner.dedupe.buffer.size=4194304
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
"""

# Options of the Java agent.
RECEIVE_SPANS = "-Dotel.instrumentation.messaging.experimental.receive-telemetry.enabled=true"
STABLE_CONVENTIONS = "-Dotel.semconv-stability.opt-in=messaging,rpc"


class Missing(Exception):
    """Something that an application needs is not installed."""


def installed(path: Path, what: str) -> Path:
    if not path.exists():
        raise Missing(f"{what}, which `make full-test-tools` installs")
    return path.resolve()


def python(script: str) -> list[str]:
    installed(ROOT / ".venv-libraries/.installed", "the Python packages in .venv-libraries")
    return [str(ROOT / ".venv-libraries/bin/python"), str(HERE / "python" / script)]


def node(script: str) -> list[str]:
    installed(HERE / "node/node_modules/.built", "the packages of integration/libraries/node")
    return [str(ROOT / ".venv/bin/node"), str(HERE / "node" / script)]


def jvm(jars: str, *arguments: str) -> list[str]:
    # Running a source file takes a compiler.
    compiler = shutil.which("javac")
    if compiler is None:
        raise Missing("a JDK")
    class_path = installed(TOOLS / jars, f"the jars of {jars}") / "*"
    cheap_start = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
    return [str(Path(compiler).with_name("java")), *cheap_start, "-cp", str(class_path), *arguments]


def java(project: str, source: str, *options: str) -> list[str]:
    return jvm(f"libraries-{project}", *options, str(HERE / project / source))


def java_with_agent(source: str, service: str, *options: str) -> list[str]:
    agent = installed(TOOLS / "opentelemetry-javaagent.jar", "the Java agent of OpenTelemetry")
    # Without the second option, the agent takes a source file's run for the compiler, and stays off.
    agent_options = [f"-javaagent:{agent}", "-Dotel.javaagent.enabled=true", f"-Dotel.service.name={service}"]
    return java("java-agent", source, "-Xshare:off", "-Dotel.javaagent.logging=none", *agent_options, *options)


def go(application: str) -> list[str]:
    return [str(installed(TOOLS / "libraries-go", "the program of integration/libraries/go")), application]


# An application with "kafka" in its name gets the address of a broker as its argument.
APPLICATIONS: dict[str, Callable[[], list[str]]] = {
    "boto3sqs": lambda: python("sqs_worker.py"),
    "celery": lambda: python("celery_worker.py"),
    "confluent-kafka": lambda: python("kafka_consumer.py"),
    "fastapi": lambda: python("fastapi_chat.py"),
    "fastmcp": lambda: python("mcp_tools.py"),
    "go-connect": lambda: go("connect"),
    "go-http-grpc": lambda: go("http-grpc"),
    "java-grpc": lambda: java_with_agent("Stock.java", "stock"),
    "java-grpc-stable": lambda: java_with_agent("Stock.java", "stock", STABLE_CONVENTIONS),
    "java-kafka": lambda: java_with_agent("Billing.java", "billing"),
    "java-kafka-receive": lambda: java_with_agent("Billing.java", "billing", RECEIVE_SPANS),
    "java-kafka-stable": lambda: java_with_agent("Billing.java", "billing", RECEIVE_SPANS, STABLE_CONVENTIONS),
    "nextjs": lambda: node("next.mjs"),
    "node-net": lambda: node("net.mjs"),
    "spring-boot": lambda: java("spring-boot", "Orders.java"),
    "wrong-flags": lambda: python("wrong_flags.py"),
}


@contextmanager
def kafka(directory: str) -> Iterator[str]:
    """Runs Apache Kafka, and yields its address. Clients retry until it has started."""
    with socket.socket() as first, socket.socket() as second:
        # These sockets reserve the ports, and still let the broker listen there.
        for reservation in (first, second):
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reservation.bind(("127.0.0.1", 0))
        address, controller = (f"127.0.0.1:{reservation.getsockname()[1]}" for reservation in (first, second))
        Path(directory, "kafka.properties").write_text(KAFKA.format(address=address, controller=controller))
        command = jvm("kafka", "-Xmx256m", "-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
        storage = ["kafka.tools.StorageTool", "format", "-t", "c3Bhbm1pbGwtdGVzdHMtMQ", "-c", "kafka.properties"]
        subprocess.run([*command, *storage], cwd=directory, stdout=subprocess.DEVNULL, check=True)
        command += ["kafka.Kafka", "kafka.properties"]
        with subprocess.Popen(command, cwd=directory, stdout=sys.stderr) as broker:
            try:
                yield address
            finally:
                broker.kill()


def run(name: str, endpoint: str) -> list[dict[str, Any]]:
    """Runs an application, and returns its counts for each service and endpoint."""
    command = APPLICATIONS[name]()
    with tempfile.TemporaryDirectory() as home, ExitStack() as servers:
        environment = {**ENVIRONMENT, "PATH": os.environ["PATH"], "HOME": home, ENDPOINT: endpoint}
        if "kafka" in name:
            command.append(servers.enter_context(kafka(home)))
        ended = subprocess.run(
            command, cwd=home, env=environment, stdout=subprocess.PIPE, text=True, check=True, timeout=TIMEOUT_SECONDS
        )
    counts: dict[tuple[str, str], dict[str, Any]] = {}
    for line in ended.stdout.splitlines():
        if not line.startswith("{"):
            print(line, file=sys.stderr)
            continue
        request = json.loads(line)
        names = {key: request[key] for key in ("service", "endpoint") if key in request}
        row = counts.setdefault((names["service"], names.get("endpoint", "")), {**names, "requests": 0, "failures": 0})
        row["requests"] += 1
        row["failures"] += request["failed"]
        for key in ("seconds", "long_lived"):
            if key in request:
                row[key] = round(row.get(key, 0) + request[key], 6)
    return [row for _, row in sorted(counts.items())]


def as_json(rows: list[dict[str, Any]]) -> str:
    return "[\n" + ",\n".join(f"  {json.dumps(row)}" for row in rows) + "\n]\n"


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1] not in APPLICATIONS or ENDPOINT not in os.environ:
        sys.exit(f"usage: {ENDPOINT}=URL run.py {'|'.join(APPLICATIONS)}")
    try:
        print(as_json(run(sys.argv[1], os.environ[ENDPOINT])), end="")
    except Missing as missing:
        print(missing, file=sys.stderr)
        sys.exit(77)
