"""Queries the recent spans of a web shop, and looks at its traces.

usage: browse_spans.py URL TRUTH

URL is the address of the pages. TRUTH is the file with the numbers of the spans that were sent.
"""

import json
import re
import sys

from playwright.sync_api import BrowserContext, Page, expect

from browser import browser, eventually, open_all_links, paths, texts, visitor

SERVICE = "payments"


def find_errors_from_the_map(page: Page) -> None:
    """Opens the errors of a service from the map, and one of their traces."""
    page.goto("/")
    page.locator(".node", has_text=SERVICE).click()
    page.locator("#map-panel").get_by_role("link", name="Errors").click()
    expect(page.locator("h1")).to_have_text("Query recent spans")
    matches = texts(page, ".matches li:not(.dim)")
    assert matches, "no span was found"
    for match in matches:
        assert match.startswith(SERVICE) and "✕ error" in match, match
    page.locator(".matches a").first.click()
    opened = page.locator("details[open]", has=page.locator("summary"))
    expect(opened.locator("summary")).to_contain_text(SERVICE)
    expect(opened.locator("summary")).to_contain_text("✕ error")
    # One of the values leads to all spans that have it.
    opened.locator("tr").first.hover()
    opened.get_by_role("link", name="find").first.click()
    expect(page.locator(".found > li").first).to_be_visible()


def use_the_keyboard(page: Page) -> None:
    """Makes a mistake in a query and corrects it, without the mouse."""
    page.goto("/query")
    editor = page.get_by_label("TraceQL query")
    editor.focus()
    page.keyboard.press("Control+A")
    page.keyboard.type("{ status = eror }")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("Line 1, column 12")
    expect(page.locator("mark")).to_have_text("eror")
    expect(page.locator(":focus")).to_have_attribute("name", "q")
    page.keyboard.type("r")
    page.keyboard.press("Home")
    page.keyboard.press("Control+A")
    page.keyboard.type("{ status = error }")
    page.keyboard.press("Enter")
    expect(page.locator(".found > li").first).to_be_visible()


def count_all_spans(page: Page, spans: int) -> None:
    """Checks that the chart has every service, and that the same result as JSON counts each span."""
    services = page.request.get("/api/v1/services").json()["services"]
    services = {service["name"] for service in services if service["kind"] == "service"}

    def all_are_counted():
        page.goto("/query?q={ } | count_over_time() by (resource.service.name)&since=1h&step=1s")
        assert set(texts(page, ".legend tbody th")) == services
        answer = page.request.get(page.get_by_role("link", name="JSON").get_attribute("href"))
        samples = [sample for series in answer.json()["series"] for sample in series["samples"]]
        counted = sum(sample.get("value", 0) for sample in samples)
        assert counted == spans, f"{counted}, not {spans}"

    eventually(all_are_counted)


def zoom(page: Page) -> None:
    """Selects a part of the chart with the mouse."""
    canvas = page.locator(".canvas").bounding_box()
    x, y = canvas["x"], canvas["y"] + canvas["height"] / 2
    page.mouse.move(x + canvas["width"] * 0.5, y)
    expect(page.locator(".values")).to_be_visible()
    page.mouse.down()
    page.mouse.move(x + canvas["width"] * 0.9, y)
    page.mouse.up()
    page.wait_for_url(re.compile(r"[?&]start=\d+&end=\d+"))
    expect(page.locator("select[name=since] option").first).to_contain_text("UTC")


def do_without_scripts(context: BrowserContext) -> None:
    """Checks the form and a trace without JavaScript."""
    page = context.new_page()
    page.goto("/query")
    page.get_by_label("TraceQL query").fill(f'{{ resource.service.name = "{SERVICE}" }}')
    page.get_by_label("Time").select_option("1h")
    page.get_by_role("button", name="Run").click()
    page.locator(".trace a").first.click()
    expect(page.locator(".waterfall > li").first).to_be_visible()
    page.locator(".waterfall summary").first.click()
    expect(page.locator(".span-details").first).to_be_visible()
    assert not page.locator(".needs-script:visible").count()


def main() -> None:
    url, truth_file = sys.argv[1:]
    with open(truth_file) as file:
        spans = json.load(file)["spans"]["generated"]
    with browser() as chromium:
        with visitor(chromium, url, rejections=(400,)) as context:
            page = context.new_page()
            find_errors_from_the_map(page)
            use_the_keyboard(page)
            count_all_spans(page, spans)
            zoom(page)
        with visitor(chromium, url, rejections=(400,)) as context:
            found = paths(open_all_links(context, "/query"))
            assert {"/query", "/trace"} <= found, found
        with visitor(chromium, url, java_script_enabled=False) as context:
            do_without_scripts(context)


main()
