"""The application's own account of its calls, kept without OpenTelemetry: one line of JSON for each side of a call."""

import json
import os
from pathlib import Path

FILE = Path("journal")


def record(service: str, kind: str, failed: bool, **more: object) -> None:
    """Appends an entry, in one write, because all processes share the file."""
    line = json.dumps({"service": service, "kind": kind, "failed": failed, **more}) + "\n"
    file = os.open(FILE, os.O_WRONLY | os.O_APPEND)
    os.write(file, line.encode())
    os.close(file)


def read() -> list[dict]:
    """Returns all complete entries."""
    return [json.loads(line) for line in FILE.read_text().split("\n")[:-1]]
