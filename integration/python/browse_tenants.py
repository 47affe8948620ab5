"""Checks the pages of several tenants whose services have unusual names.

usage: browse_tenants.py URL ADMIN_URL OTLP_URL

URL is the HTTP API, with several tenants and without authentication, ADMIN_URL the admin listener,
and OTLP_URL the address for traces over HTTP.
"""

import sys

from playwright.sync_api import Browser, expect

from browser import browser, open_all_links, paths, texts, visitor
from calls import send_calls

TENANT = "o'neill-(new)"
OTHER = {"tenant": "globex", "service": "globex-ledger"}
NAMES = [
    "<script>alert(1)</script>",
    "\"'><img src=x onerror=alert(2)>",
    "long-" * 400,
    "שירות התשלומים",
    "خدمة الدفع",
    "${alert(3)}&amp;\\",
]


def find_the_pages(chromium: Browser, url: str) -> None:
    """Checks that the port for clients says where the pages are, and shows no data."""
    page = chromium.new_page()
    for path in ("/", "/services", "/service?name=x&tenant=globex", "/tenants"):
        answer = page.goto(url + path)
        assert answer.status == 403, f"{path}: {answer.status}"
        assert OTHER["service"] not in page.content()
    page.locator("main a").click()
    expect(page.locator("h1")).to_have_text("Needs attention")
    page.context.close()


def main() -> None:
    url, admin, otlp = sys.argv[1:]
    send_calls(otlp, TENANT, NAMES)
    send_calls(otlp, OTHER["tenant"], [OTHER["service"]])
    with browser() as chromium:
        find_the_pages(chromium, url)
        with visitor(chromium, admin) as context:
            page = context.new_page()
            page.goto("/")
            page.locator(".choices").get_by_role("link", name=TENANT).click()
            expect(page.locator("h1")).to_have_text("Service map")
            # "user" is the caller of the first service. The last one calls "unknown", once `wait` is over.
            assert set(texts(page, "#map-services th")) - {"user", "unknown"} == set(NAMES)
            for name in NAMES[:3]:
                page.get_by_label("Find a service").fill(name)
                page.keyboard.press("Enter")
                expect(page.locator("#map-panel h2")).to_have_text(name)
                page.get_by_text("Open service page").click()
                expect(page.locator("h1")).to_contain_text(name)
                page.get_by_role("link", name="Map", exact=True).click()
                expect(page.locator("h1")).to_have_text("Service map")
        with visitor(chromium, admin) as context:
            found = paths(open_all_links(context, page.url))
            assert {"/service", "/missing", "/tenant", "/choose-tenant"} <= found, found


main()
