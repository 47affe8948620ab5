"""What the tests in their own namespaces share: processes, requests, and a copy of Debian with a running systemd."""

import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

REPOSITORY = Path(__file__).resolve().parents[2]
TOOLS = Path(os.environ.get("SPANMILL_TOOLS", REPOSITORY / "target/tools"))
PATIENCE = int(os.environ.get("SPANMILL_TEST_PATIENCE", "120"))
# An address of the test's own network other than loopback, from the range for benchmarks (RFC 2544).
OUTSIDE = "198.18.0.1"

# Runs as process 1 of new namespaces, and follows https://systemd.io/CONTAINER_INTERFACE. The kernel's settings
# are read-only, there are no real devices, and systemd sees only its own cgroup.
BOOT = r"""
cd "$1"
mount --bind . . && cd "$1"
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do cp -a /dev/$device dev; done
mkdir dev/pts old
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
pivot_root . old
umount --lazy /old
exec env -i container=spanmill-test setpriv \
  --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read,-audit_write \
  /lib/systemd/systemd --unit=test.target
"""


def isolate() -> None:
    """Runs this script again with its own network, mounts and processes, which all end with it."""
    if os.getpid() != 1:
        if os.geteuid() != 0 or subprocess.run(["unshare", "--mount", "--net", "true"]).returncode != 0:
            sys.exit("this test creates namespaces and mounts, which it may not: run it as root")
        namespaces = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv])
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", OUTSIDE, "dev", "lo")


def run(*command: str | Path, env: dict[str, str] | None = None) -> str:
    """Returns the output and the errors of a command that must succeed."""
    ended = subprocess.run(
        command,
        env=os.environ | (env or {}),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert ended.returncode == 0, f"{command} ended with {ended.returncode}:\n{ended.stdout}"
    return ended.stdout.strip()


def equal(got: T, want: T) -> None:
    assert got == want, f"got {got!r}, want {want!r}"


def eventually(check: Callable[[], T], seconds: int = PATIENCE) -> T:
    """Repeats a check until it raises no error."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def get(url: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(url, timeout=PATIENCE) as response:
        return str(response.read().decode())


def post(url: str, body: str, headers: dict[str, str] | None = None) -> None:
    request = urllib.request.Request(url, body.encode(), {"Content-Type": "application/json"} | (headers or {}))
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE).close()


class Process:
    """A program with only the given variables. A `with` block stops it, or prints its log after a failure."""

    def __init__(self, command: list[str | Path], directory: Path, env: dict[str, str]) -> None:
        self.file = directory / "log"
        with self.file.open("w") as log:
            self.running = subprocess.Popen(command, cwd=directory, env=env, stdout=log, stderr=log)

    def log(self) -> str:
        return self.file.read_text()

    def __enter__(self) -> "Process":
        return self

    def __exit__(self, failure: type | None, *_: object) -> None:
        if failure:
            self.running.kill()
            print(self.log()[-5000:], file=sys.stderr)
        else:
            self.running.terminate()
            equal(self.running.wait(PATIENCE), 0)


def spanmill(programs: Path, work: Path, config: dict[str, object], env: dict[str, str] | None = None) -> Process:
    """Starts spanmill in a new directory below `work`."""
    directory = Path(tempfile.mkdtemp(dir=work))
    (directory / "spanmill.yaml").write_text(json.dumps(config))
    return Process([programs / "spanmill", "--config.file=spanmill.yaml"], directory, env or {})


def check_licenses(root: Path) -> None:
    directory = root / "usr/share/licenses/spanmill"
    assert "Apache License" in (directory / "LICENSE").read_text()
    notices = (directory / "THIRD-PARTY-NOTICES").read_text()
    # A usual crate, one without a license file, a NOTICE file, a bundled C library, and the standard library.
    for text in ("Tokio Contributors", "\nchitchat ", "Apache Arrow", "For Zstandard software", "Rust Standard Library"):
        assert text in notices, f"the notices lack {text}"
    for text in ("librdkafka", "\nopenssl-src ", "Jean-loup Gailly"):
        assert text in notices, f"the notices lack {text}, which the Kafka receiver links"
    assert "\nproptest " not in notices, "the notices name a crate that only tests use"


def send_and_count(programs: Path, host: str, spans: int, total: int) -> None:
    """Sends spans to the default port, and waits until the counters add up to `total`."""
    eventually(lambda: get(f"http://{host}:3200/ready"))
    run(programs / "spangen", f"--endpoint=http://{host}:4317", f"--spans={spans}", "--quiet")

    def calls() -> float:
        lines = get(f"http://{host}:3200/metrics/generated").splitlines()
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if line.startswith("traces_spanmetrics_calls_total"))

    eventually(lambda: equal(calls(), total))


class System:
    """A running copy of Debian. It shares only the network with the test."""

    def __init__(self, root: Path, pid: int) -> None:
        self.root = root
        self.pid = pid

    def sh(self, script: str) -> str:
        """Runs a script as root, and returns its output."""
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--pid", "--uts", "--ipc", "--root", "--wd"]
        return run(*enter, "env", "-i", "PATH=/usr/sbin:/usr/bin", "LANG=C.UTF-8", "bash", "-ec", script)


@contextmanager
def own_cgroup() -> Iterator[Path]:
    """Creates a cgroup below that of this process, and removes it with all that systemd adds."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    mounted = [mount[1] for mount in mounts if mount[2] == "cgroup2"]
    if not mounted:
        sys.exit("this test starts systemd, which needs a mounted cgroup2 file system")
    own = Path("/proc/self/cgroup").read_text().split("0::/")[-1].strip()
    cgroup = Path(tempfile.mkdtemp(prefix="spanmill-test-", dir=Path(mounted[0], own)))
    cgroup.chmod(0o755)

    def remove() -> None:
        for directory, _, _ in os.walk(cgroup, topdown=False):
            os.rmdir(directory)

    try:
        yield cgroup
    finally:
        eventually(remove)


@contextmanager
def boot(work: Path) -> Iterator[System]:
    """Starts systemd in a writable copy of the root directory that `make test-full` creates."""
    lower = TOOLS / "debian-root"
    if not lower.exists():
        sys.exit(f"{lower} is missing: run `make test-full` as root")
    layers, root = work / "layers", work / "root"
    layers.mkdir()
    root.mkdir()
    run("mount", "-t", "tmpfs", "tmpfs", layers)
    for name in ("upper", "work"):
        (layers / name).mkdir(mode=0o755)
    run("mount", "-t", "overlay", "overlay", f"-olowerdir={lower},upperdir={layers}/upper,workdir={layers}/work", root)
    units = root / "usr/lib/systemd/system"
    for wanted in [*units.glob("sysinit.target.wants/*"), *root.glob("etc/systemd/system/*.wants/*")]:
        if wanted.name != "systemd-journald.service":
            wanted.unlink()
    (units / "test.target").write_text("[Unit]\nRequires=sysinit.target\nAfter=sysinit.target\n")
    with own_cgroup() as cgroup:
        namespaces = ["--mount", "--pid", "--cgroup", "--uts", "--ipc", "--fork", "--kill-child"]
        outer = subprocess.Popen(
            ["unshare", *namespaces, "sh", "-ec", BOOT, "boot", root],
            stdin=subprocess.DEVNULL,
            preexec_fn=lambda: (cgroup / "cgroup.procs").write_text("0"),
        )
        try:

            def started() -> System:
                pid = run("pgrep", "--parent", str(outer.pid), "--exact", "systemd")
                system = System(root, int(pid))
                system.sh("test -d /run/systemd/system; systemctl is-active test.target")
                return system

            system = eventually(started)
            try:
                yield system
            except Exception:
                print(system.sh("journalctl --no-pager --lines=40 || true"), file=sys.stderr)
                raise
        finally:
            outer.kill()
            outer.wait()
