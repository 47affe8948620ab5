"""Checks that the map of 300 services is readable, with and without namespaces.

usage: browse_company.py ADMIN_URL OTLP_URL
"""

import sys

from browser import PHONE_WIDTH, browser, texts, visitor
from company import DATABASE, JOBS, TEAMS, send_trace
from legibility import check_links, check_map
from playwright.sync_api import Page, expect


def unfold_every_group(page: Page, tenant: str) -> list[str]:
    """Returns the names of the groups."""
    page.goto(f"/?tenant={tenant}")
    # Calls of which one side sends no spans are counted later, and can change the groups.
    expect(page.locator("#map-names option")).to_have_count(len(TEAMS) * len(JOBS) + 4)
    check_map(page)
    check_links(page)
    groups, found = texts(page, "#map-graph .name"), set()
    assert len(groups) <= 16, groups
    for link in [group.get_attribute("href") or "" for group in page.locator(".node.group").all()]:
        page.goto(link)
        check_map(page)
        found.update(texts(page, ".node:not(.group) .name"))
    assert found >= {f"{team}-{job}" for team in TEAMS for job in JOBS} | {f"mysql/{DATABASE}"}, found
    return groups


def find_the_spans_of_an_endpoint(page: Page) -> None:
    page.goto("/?tenant=teams")
    page.locator(".node.group", has_text="billing").click()
    expect(page.locator("h1")).to_have_text("Service map: billing")
    page.get_by_label("Find a service").fill("media-reader")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("media-reader and its neighbors")
    page.locator(".node", has_text="media-reader").click()
    page.get_by_text("Open service page").click()
    expect(page.locator("#endpoints tbody th")).to_have_text(["GET /items"])
    page.locator("#endpoints a").click()
    expect(page.locator(".matches li")).to_contain_text("media-reader")


def main() -> None:
    admin, otlp = sys.argv[1:]
    send_trace(otlp, "teams", has_namespaces=True, failing=("billing-audit",))
    send_trace(otlp, "plain", has_namespaces=False)
    with browser() as chromium, visitor(chromium, admin) as context:
        page = context.new_page()
        assert set(unfold_every_group(page, "teams")) == {"gateway", *TEAMS}
        find_the_spans_of_an_endpoint(page)
        page.set_viewport_size({"width": PHONE_WIDTH, "height": 740})
        unfold_every_group(page, "plain")
        # On a phone, details must not push the selected service out of the frame.
        page.goto("/?tenant=plain&focus=media-locks")
        page.locator(".node", has_text="media-locks").click()
        expect(page.locator(".node.chosen")).to_be_in_viewport()


main()
