"""Takes the screenshots of the README: a web shop with a failing service.

usage: take_screenshots.py PROGRAMS DIRECTORY

PROGRAMS is the directory of spanmill and spangen. The screenshots go to DIRECTORY.
"""

import json
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from playwright.sync_api import expect

from browser import browser, eventually, visitor
from legibility import check_map


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [server.getsockname()[1] for server in sockets]
    for server in sockets:
        server.close()
    return ports


def config(api: int, admin: int, internal: int, grpc: int, http: int) -> dict:
    protocols = {
        "grpc": {"endpoint": f"127.0.0.1:{grpc}"},
        "http": {"endpoint": f"127.0.0.1:{http}"},
    }
    processors = ["span-metrics", "service-graphs", "local-blocks"]
    return {
        "server": {
            "http_listen_port": api,
            "admin_listen_port": admin,
            "grpc_listen_port": internal,
        },
        "distributor": {"receivers": {"otlp": {"protocols": protocols}}},
        "overrides": {"defaults": {"metrics_generator": {"processors": processors}}},
    }


def failing_shop(spangen: Path) -> str:
    """Returns the topology of the web shop, with a service that fails four times in ten."""
    shop = subprocess.check_output([spangen, "--print-topology"], text=True)
    payments = shop.index("- name: payments")
    assert "errors: 2\n" in shop[payments:], "payments do not fail now and then"
    return shop[:payments] + shop[payments:].replace("errors: 2\n", "errors: 40\n", 1)


def take_pictures(url: str, directory: Path) -> None:
    with browser() as chromium:
        size = {"width": 1280, "height": 720}
        with visitor(chromium, url, viewport=size, color_scheme="light") as context:
            page = context.new_page()
            page.goto("/")
            expect(page.locator("#map-state")).to_contain_text("Failing: payments")
            check_map(page)
            picture = directory / "service-map.png"
            frame = page.locator("#map").bounding_box()
            height = frame["y"] + frame["height"] + 20
            page.screenshot(path=picture, clip={"x": 0, "y": 0, "width": 1280, "height": height})
    if shutil.which("pngquant"):
        subprocess.run(["pngquant", "--force", "--strip", "--ext", ".png", picture], check=True)


def main() -> None:
    programs, directory = Path(sys.argv[1]).resolve(), Path(sys.argv[2])
    directory.mkdir(parents=True, exist_ok=True)
    ports = free_ports(5)
    api, grpc = ports[0], ports[3]
    with TemporaryDirectory() as name:
        place = Path(name)
        # JSON is YAML, too.
        (place / "spanmill.yaml").write_text(json.dumps(config(*ports)))
        (place / "shop.yaml").write_text(failing_shop(programs / "spangen"))
        spanmill = subprocess.Popen([programs / "spanmill", "--config.file=spanmill.yaml"], cwd=place)
        try:

            def is_ready():
                with socket.socket() as client:
                    assert client.connect_ex(("127.0.0.1", grpc)) == 0, "spanmill does not get ready"

            eventually(is_ready)
            traffic = [programs / "spangen", "--rate=500", "--quiet", f"--endpoint=http://127.0.0.1:{grpc}"]
            # The verdict learns what is usual, and then the problem fills the period of all numbers.
            subprocess.run([*traffic, "--duration=170s"], check=True)
            subprocess.run([*traffic, "--duration=80s", "--seed=2", "--topology", place / "shop.yaml"], check=True)
            take_pictures(f"http://127.0.0.1:{api}", directory)
        finally:
            spanmill.terminate()
            spanmill.wait()


main()
