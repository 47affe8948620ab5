#!/usr/bin/env python3
"""Generates the manifests in operations/kubernetes from the Helm chart, and the chart's schema and rules.

    generate.py [--check]

With --check, it only fails if a file is out of date.
"""

import pathlib
import re
import subprocess
import sys
import textwrap

sys.dont_write_bytecode = True
import values_schema

ROOT = pathlib.Path(__file__).resolve().parents[2]
CHART = ROOT / "operations/helm/spanmill"
BASE = ROOT / "operations/kubernetes/base"
AUTOSCALING = ROOT / "operations/kubernetes/overlays/autoscaling"
HEADER = "# Generated from operations/helm/spanmill by `make manifests`. Change it in an overlay.\n"

# Templates of ConfigMaps, and the files from which kustomize generates the same ConfigMaps.
CONFIG_FILES = {"config.yaml": "spanmill.yaml", "overrides.yaml": "overrides.yaml"}

# What only Helm needs. kustomize sets the namespace, and restarts pods by the name of a ConfigMap.
# The selectors of running pods cannot change, so they must not get the label of a release.
# An overlay may choose any number of generators, so the manifests have no minimum.
ONLY_FOR_HELM = re.compile(
    r"^ +(namespace|app.kubernetes.io/(instance|managed-by)|helm.sh/chart|annotations:\n +checksum/config"
    r"|- name: SPANMILL_MIN_GENERATORS_FILE\n +value): .*\n",
    re.MULTILINE,
)


def render(*values: str) -> dict[str, str]:
    """Returns the output of each template, by the name of its file."""
    command = ["helm", "template", "spanmill", str(CHART), "--kube-version=1.30.0"]
    for value in ("image.repository=spanmill", "existingClusterSecret=spanmill-cluster", *values):
        command += ["--set", value]
    try:
        ended = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    except FileNotFoundError:
        sys.exit("helm is missing: `make manifests` installs it")
    if ended.returncode:
        sys.exit("helm cannot render the chart")
    _, *parts = re.split(r"^---\n# Source: spanmill/templates/(.*)\n", ended.stdout, flags=re.MULTILINE)
    return {name: text.strip() + "\n" for name, text in zip(parts[::2], parts[1::2])}


def for_kustomize(text: str) -> str:
    # kustomization.yaml sets the registry and the tag.
    return re.sub(r'image: "spanmill:.*"', "image: spanmill", ONLY_FOR_HELM.sub("", text))


def manifests() -> dict[pathlib.Path, str]:
    files = {}
    base = render()
    for name, text in base.items():
        if name in CONFIG_FILES:
            files[BASE / CONFIG_FILES[name]] = textwrap.dedent(text.partition(": |\n")[2])
        else:
            files[BASE / name] = for_kustomize(text)
    for name, text in render("distributor.autoscaling.enabled=true", "generator.autoscaling.enabled=true").items():
        if name not in base:
            files[AUTOSCALING / name] = for_kustomize(text)
    return {path: HEADER + text for path, text in files.items()}


def update(files: dict[pathlib.Path, str], only_check: bool) -> list[pathlib.Path]:
    """Writes the files that are out of date, unless it only checks, and returns them."""
    stale = [path for path, text in files.items() if not path.exists() or path.read_text("utf-8") != text]
    if not only_check:
        for path in stale:
            path.write_text(files[path], "utf-8")
    return stale


def main() -> None:
    if sys.argv[1:] not in ([], ["--check"]):
        sys.exit(__doc__)
    only_check = bool(sys.argv[1:])
    # The schema comes first, because helm checks the values against it.
    schema = values_schema.generate(ROOT / "docs/reference/configuration.schema.json")
    stale = update({CHART / "values.schema.json": schema}, only_check)
    # helm reads only files inside the chart.
    for name in ("alerts.yaml", "rules.yaml"):
        rules = (ROOT / "operations/prometheus" / name).read_text("utf-8")
        header = "# Copied from operations/prometheus by `make manifests`.\n"
        stale += update({CHART / "files" / name: header + rules}, only_check)
    files = manifests()
    stale += update(files, only_check)
    for path in [*BASE.glob("*.yaml"), *AUTOSCALING.glob("*.yaml")]:
        if path not in files and path.read_text("utf-8").startswith(HEADER):
            stale.append(path)
            if not only_check:
                path.unlink()
    state = "out of date: run `make manifests`" if only_check else "updated"
    for path in stale:
        print(f"{path.relative_to(ROOT)}: {state}", file=sys.stderr)
    sys.exit(only_check and bool(stale))


main()
