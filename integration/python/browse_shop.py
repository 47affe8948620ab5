"""Tests the web pages like a new user: sends the traces of a web shop and looks at them.

usage: browse_shop.py URL TRUTH SPANGEN [ARGUMENT...]

URL is the address of the pages. The script runs SPANGEN with the arguments on the page about
sending traces and the given ones, and spangen writes the file TRUTH. The output is the PromQL on
the page of the service "payments", as JSON.
"""

import json
import re
import shlex
import subprocess
import sys

from playwright.sync_api import BrowserContext, Page, expect

from browser import browser, eventually, open_all_links, paths, texts, visitor
from legibility import check_map

SERVICE = "payments"


def send_traces(page: Page, truth: str, spangen: list[str]) -> None:
    """Checks that the first page explains how to send traces, and then shows the service map."""
    page.goto("/")
    expect(page.locator("h1")).to_have_text("Send traces")
    program, *shown = shlex.split(page.locator("#spangen").inner_text())
    assert program == "spangen", program
    subprocess.run([*spangen, *shown, "--truth", truth], check=True, stdout=subprocess.DEVNULL)
    expect(page.locator("h1")).to_have_text("Service map")


def compare_with_truth(page: Page, truth: dict) -> None:
    """Checks that the map has exactly the generated calls, with their error rates."""
    calls = {(edge["client"], edge["server"]): edge for edge in truth["edges"]}

    def all_are_counted():
        answer = page.request.get("/api/v1/service-map").json()
        seconds = answer["period_seconds"]
        counted = {
            (edge["client"], edge["server"]): round(edge["requests"]["per_second"] * seconds)
            for edge in answer["edges"]
        }
        wanted = {ends: edge["requests"] for ends, edge in calls.items()}
        assert counted == wanted, f"{counted}, not {wanted}"

    # A call is counted later if its other side sends no spans.
    eventually(all_are_counted)
    page.reload()
    services = {name for ends in calls for name in ends}
    check_map(page)
    names = texts(page, "#map-graph .node .name")
    assert sorted(names) == sorted(services), names
    shown = {}
    for title in texts(page, "#map-graph .edge > title"):
        parts = re.fullmatch(r"(.+) calls (.+): .* second, (.+) % failed.*", title)
        shown[parts[1], parts[2]] = float(parts[3])
    assert shown.keys() == calls.keys(), shown
    for ends, edge in calls.items():
        # The page rounds to three digits, or to whole percents.
        percent = 100 * edge["failed"] / edge["requests"]
        error = 0.00501 if percent < 9.995 else 0.501
        assert abs(shown[ends] - percent) < error, f"{ends}: {shown[ends]} %, not {percent} %"


def point_and_click(page: Page) -> dict[str, str]:
    """Opens the details of a node, its page, and the queries there, with the mouse."""
    page.goto("/")
    page.locator(".node", has_text=SERVICE).click()
    details = page.locator("#map-panel")
    expect(details.locator("h2")).to_have_text(SERVICE)
    expect(details.locator("li")).to_contain_text("checkout")
    details.get_by_text("Open service page").click()
    expect(page.locator("h1")).to_contain_text(SERVICE)
    queries = {}
    for chart in page.locator("figure.chart").all():
        chart.get_by_role("button", name="Copy PromQL").click()
        expect(chart.get_by_role("button", name="Copied")).to_be_visible()
        title = chart.locator("figcaption > span").inner_text()
        queries[title] = page.evaluate("navigator.clipboard.readText()")
    return queries


def use_the_keyboard(page: Page) -> None:
    """Finds a service, selects its neighbor, and opens the neighbor's page, with the keyboard."""
    focused = page.locator(":focus")
    press = page.keyboard.press
    page.goto("/")
    press("Tab")
    expect(focused).to_have_text("Skip to content")
    press("Enter")
    press("Tab")
    expect(focused).to_have_attribute("type", "search")
    page.keyboard.type(SERVICE[:4])
    expect(page.locator(".node.related")).to_contain_text(SERVICE)
    press("Enter")
    details = page.locator("#map-panel")
    expect(details.locator("h2")).to_have_text(SERVICE)
    press("ArrowLeft")
    expect(focused).to_contain_text("checkout")
    press("Enter")
    expect(details.locator("h2")).to_have_text("checkout")
    for _ in range(100):
        press("Tab")
        if focused.text_content() == "Open service page":
            break
    press("Enter")
    expect(page.locator("h1")).to_contain_text("checkout")


def do_without_scripts(context: BrowserContext, truth: dict) -> None:
    """Checks the pages without JavaScript: links, tables, search and sorting work."""
    page = context.new_page()
    page.goto("/")
    page.get_by_text("Show as tables").click()
    expect(page.locator("#map-calls tr").last).to_be_visible()
    assert page.locator("#map-calls tr").count() == len(truth["edges"])
    page.get_by_label("Find a service").fill(SERVICE)
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text(f"{SERVICE} and its neighbors")
    assert set(texts(page, ".node .name")) == {"checkout", SERVICE}
    page.locator(".node", has_text=SERVICE).click()
    expect(page.locator("h1")).to_contain_text(SERVICE)
    page.get_by_role("link", name="Services").first.click()
    page.get_by_role("link", name="Requests").click()
    rows = page.locator("#services tbody th a")
    expect(rows.first).to_have_text("frontend")
    for path in ("/", "/services", f"/service?name={SERVICE}", "/send", "/tenants"):
        page.goto(path)
        assert not page.locator(".needs-script:visible").count(), path


def main() -> None:
    url, truth_file, *spangen = sys.argv[1:]
    with browser() as chromium:
        clipboard = ["clipboard-read", "clipboard-write"]
        with visitor(chromium, url, permissions=clipboard) as context:
            page = context.new_page()
            send_traces(page, truth_file, spangen)
            with open(truth_file) as file:
                truth = json.load(file)
            compare_with_truth(page, truth)
            queries = point_and_click(page)
            use_the_keyboard(page)
        with visitor(chromium, url) as context:
            found = paths(open_all_links(context, "/"))
            pages = {"/", "/services", "/service", "/missing", "/tenants", "/tenant", "/send"}
            assert pages <= found, found
        with visitor(chromium, url, java_script_enabled=False) as context:
            do_without_scripts(context, truth)
    print(json.dumps(queries))


main()
