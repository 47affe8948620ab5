#!/usr/bin/env python3
"""build-tests.py CARGO_OPTION...: builds all test programs, and prints their list for nextest's `--binaries-metadata`.

One call of cargo cannot build a library both with and without optimization. So the simulations are built on their own.
With one list, nextest still runs them beside the tests that mostly wait.
"""

import json
import subprocess
import sys
from typing import Any

SIMULATIONS = "spanmill-simulation"


def build(*selection: str) -> Any:
    command = ["cargo", "nextest", "list", "--list-type=binaries-only", "--message-format=json", *selection]
    ended = subprocess.run([*command, *sys.argv[1:]], stdout=subprocess.PIPE, check=False)
    if ended.returncode:
        sys.exit(ended.returncode)
    return json.loads(ended.stdout)


# `--lib` and `--bins` add the targets with `test = false`.
programs = build("--workspace", f"--exclude={SIMULATIONS}", "--lib", "--bins", "--tests")
programs["rust-binaries"] |= build("--config=.cargo/optimized.toml", f"--package={SIMULATIONS}")["rust-binaries"]
json.dump(programs, sys.stdout)
