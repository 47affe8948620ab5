"""Builds a package, and installs, runs, upgrades and removes it in a clean system with systemd.

usage: install_package.py deb|rpm life-cycle|replace-archive|upgrade-COMMIT PROGRAMS EMPTY_DIRECTORY
"""

import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from clean_root import OUTSIDE, REPOSITORY, TOOLS, System, boot
from clean_root import check_licenses, equal, eventually, get, isolate, run, send_and_count

CONFIG = "/etc/spanmill/spanmill.yaml"


@dataclass
class Manager:
    """The commands of a package manager."""

    install: str
    reinstall: str
    verify: str
    remove: str
    # Where the edited configuration is after the removal.
    kept_config: str


MANAGERS = {
    "deb": Manager("dpkg --install", "dpkg --install", "dpkg --verify", "dpkg --remove", CONFIG),
    # The database of rpm does not know the packages of Debian.
    "rpm": Manager(
        "rpm --upgrade --nodeps",
        "rpm --upgrade --nodeps --replacepkgs",
        "rpm --verify --nodeps",
        "rpm --erase",
        f"{CONFIG}.rpmsave",
    ),
}


def build(kind: str, programs: Path, system: System, release: int) -> str:
    """Returns the path of a new package inside the system."""
    scripts = REPOSITORY / "operations/packages"
    env = {
        "RELEASE": str(release),
        # Compression takes long, so only one package of each format has it.
        "COMPRESSION": "1" if release == 2 else "0",
        "RPMBUILD": str(scripts / "rpmbuild.sh"),
        "RPM_UNPACKED": str(TOOLS / "rpm"),
    }
    name = Path(run(scripts / "build.sh", kind, programs, system.root / "srv", env=env).splitlines()[-1]).name
    system.sh(f"cd /srv; sha256sum --check {name}.sha256")
    return f"/srv/{name}"


def main_pid(system: System, unit: str = "spanmill") -> int:
    return int(system.sh(f"systemctl show --property=MainPID --value {unit}"))


def check_manuals(system: System) -> None:
    for page, text in [
        ("spanmill", "--config.file"),
        ("spanmillctl", "spanmillctl-check-config(1)"),
        ("spanmillctl hash-credential", "--generate"),
        ("spangen", "--endpoint"),
    ]:
        assert text in system.sh(f"MANWIDTH=200 man {page}"), f"man {page} lacks {text}"
    completed = system.sh(
        """set +e; source /usr/share/bash-completion/bash_completion; _completion_loader spanmillctl
        COMP_WORDS=(spanmillctl hash-c) COMP_CWORD=1
        _spanmillctl spanmillctl hash-c spanmillctl; echo "${COMPREPLY[@]}" """
    )
    equal(completed, "hash-credential")


def life_cycle(kind: str, programs: Path, system: System) -> None:
    manager = MANAGERS[kind]
    first, second = (build(kind, programs, system, release) for release in (1, 2))

    assert "systemctl enable --now spanmill" in system.sh(f"{manager.install} {first}")
    equal(main_pid(system), 0)
    equal(system.sh(f"{manager.verify} spanmill"), "")
    equal(system.sh(f"stat -c '%U:%G %a' {CONFIG} /var/lib/spanmill"), "root:spanmill 640\nspanmill:spanmill 700")
    equal(system.sh("systemd-analyze verify /usr/lib/systemd/system/spanmill*.service"), "")
    check_manuals(system)
    check_licenses(system.root)
    if kind == "rpm":
        equal(system.sh("rpm --query --queryformat '%{LICENSE}' spanmill"), "Apache-2.0")
        equal(system.sh("rpm --query --licensefiles spanmill | xargs basename -a"), "LICENSE\nTHIRD-PARTY-NOTICES")
        # Without `noreplace`, an upgrade with other defaults would replace an edited file.
        system.sh(f"rpm --query --queryformat '[%{{FILEFLAGS:fflags}} %{{FILENAMES}}\\n]' spanmill | grep 'cn {CONFIG}'")
        system.sh("rpm --query --requires spanmill | grep '^glibc >= 2\\.'")

    system.sh("systemctl enable --now spanmill")
    send_and_count(programs, "127.0.0.1", 100, total=100)
    before = main_pid(system)
    equal(system.sh(f"stat -c %U /proc/{before}/task; stat -c %F /var/lib/spanmill"), "spanmill\ndirectory")

    # An upgrade leaves the process alone if the new one would not start.
    system.sh(f"echo 'sevrer: {{}}' >>{CONFIG}")
    assert "still runs the previous version" in system.sh(f"{manager.reinstall} {first}")
    equal(main_pid(system), before)
    eventually(lambda: system.sh("journalctl -t spanmill-upgrade | grep sevrer"))

    # This configuration is valid only with the flag and the variable.
    system.sh(
        f"""sed -i '/^sevrer/d; s/^shutdown_deadline: .*/shutdown_deadline: ${{DEADLINE}}/' {CONFIG}
        sed -i 's/^#SPANMILL/SPANMILL/; $aDEADLINE=29s' /etc/spanmill/spanmill.env"""
    )
    settings = "cat /etc/spanmill/*; stat -c '%n %U:%G %a' /etc/spanmill/*"
    edited = system.sh(settings)
    system.sh(f"{manager.install} {second}")
    equal(system.sh(settings), edited)
    assert main_pid(system) not in (0, before), "the upgrade did not restart the service"
    send_and_count(programs, OUTSIDE, 50, total=150)
    assert "shutdown_deadline: 29s" in get(f"http://{OUTSIDE}:3200/status/config")
    equal(system.sh("systemctl is-enabled spanmill"), "enabled")

    # A node of a cluster, beside a stopped service that must stay so.
    system.sh(
        """systemctl stop spanmill; cd /etc/spanmill; cp /usr/share/doc/spanmill/config/cluster.yaml .
        for name in GOSSIP_KEY CLUSTER_SEED NODE_TOKEN; do
          echo "SPANMILL_$name=$(head -c 32 /dev/urandom | base64)"
        done >cluster.env
        systemctl start spanmill-generator"""
    )
    eventually(lambda: get("http://127.0.0.1:3200/ring"))
    before = main_pid(system, "spanmill-generator")
    system.sh(f"{manager.reinstall} {second}")
    assert main_pid(system, "spanmill-generator") not in (0, before), "the upgrade did not restart the generator"
    equal(main_pid(system), 0)

    system.sh(f"{manager.remove} spanmill")
    equal(main_pid(system, "spanmill-generator"), 0)
    equal(system.sh("find /usr /etc/systemd -name '*spanmill*' -o -name '*spangen*'"), "")
    system.sh(f"grep DEADLINE {manager.kept_config}")
    if kind == "deb":
        assert "Kept /var/lib/spanmill," in system.sh("rm /etc/spanmill/cluster.*; dpkg --purge spanmill")
        system.sh("test ! -e /etc/spanmill")
    system.sh("find /var/lib/spanmill/data/state -type f | grep .")


def replace_archive(kind: str, programs: Path, system: System) -> None:
    """Installs the package over a running service from the archive, which has a dynamic user."""
    package = build(kind, programs, system, 1)
    run("strip", "-o", system.root / "usr/bin/spanmill", programs / "spanmill")
    (system.root / "etc/spanmill").mkdir()
    shutil.copy(REPOSITORY / "config/single-process.yaml", system.root / CONFIG[1:])
    shutil.copy(REPOSITORY / "operations/systemd/spanmill.service", system.root / "etc/systemd/system")
    system.sh("systemctl daemon-reload; systemctl enable --now spanmill")
    send_and_count(programs, "127.0.0.1", 100, total=100)
    equal(system.sh("stat -c %F /var/lib/spanmill"), "symbolic link")

    keep = "--force-confold" if kind == "deb" else ""
    system.sh(f"{MANAGERS[kind].install} {keep} {package}")
    send_and_count(programs, "127.0.0.1", 50, total=150)
    equal(system.sh("grep -c ^spanmill: /etc/passwd; stat -c '%U %F' /var/lib/spanmill"), "1\nspanmill directory")


def upgrade_release(kind: str, programs: Path, system: System, commit: str) -> None:
    """Installs the package over a running service of a release."""
    earlier = system.root / "srv/earlier"
    earlier.mkdir()
    (earlier / "spanmill").symlink_to(TOOLS / "releases" / commit / "spanmill")
    released = run(earlier / "spanmill", "--version").split()[2]
    for name in ("spanmillctl", "spangen"):
        (earlier / name).symlink_to(programs / name)
    # The version decides the order, although the number after it is lower.
    first, second = build(kind, earlier, system, 3), build(kind, programs, system, 1)
    install = "dpkg --refuse-downgrade --install" if kind == "deb" else MANAGERS[kind].install
    system.sh(f"{install} {first}; systemctl enable --now spanmill")
    send_and_count(programs, "127.0.0.1", 100, total=100)
    assert f'spanmill_build_info{{version="{released}"' in get("http://127.0.0.1:3200/metrics")

    system.sh(f"{install} {second}")
    send_and_count(programs, "127.0.0.1", 50, total=150)
    version = run(programs / "spanmill", "--version").split()[2]
    assert version != released and f'spanmill_build_info{{version="{version}"' in get("http://127.0.0.1:3200/metrics")
    query = "dpkg-query --show --showformat '${Version}'" if kind == "deb" else "rpm -q --qf '%{VERSION}-%{RELEASE}'"
    equal(system.sh(f"{query} spanmill"), f"{version.replace('-', '~')}-1")


def main(kind: str, scenario: str, programs: str, work: str) -> None:
    isolate()
    with boot(Path(work)) as system:
        if scenario.startswith("upgrade-"):
            upgrade_release(kind, Path(programs), system, scenario.removeprefix("upgrade-"))
        else:
            scenarios = {"life-cycle": life_cycle, "replace-archive": replace_archive}
            scenarios[scenario](kind, Path(programs), system)


if __name__ == "__main__":
    main(*sys.argv[1:])
