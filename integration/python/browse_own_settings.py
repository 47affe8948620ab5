"""A customer changes its settings in Chromium: a suggested attribute, a mistake, a preview, saving, and a reset.

usage: browse_own_settings.py URL TOKEN

The plan has the label http.route. Spans also have region and order.id, and all their values contain "canary".
"""

import sys

from browser import PHONE_WIDTH, browser, visitor
from playwright.sync_api import Locator, Page, expect

LABELS = "Extra labels of span metrics"
INTERVAL = "Time between samples"


def control(page: Page, name: str) -> Locator:
    return page.locator(".control", has=page.get_by_text(name, exact=True))


def field(page: Page, name: str) -> Locator:
    return page.get_by_label(name, exact=True)


def check_outcome(page: Page, *parts: str) -> None:
    for part in parts:
        expect(page.locator("#outcome")).to_contain_text(part)
    assert "canary" not in page.content(), "the page shows the value of an attribute"
    width = page.evaluate("document.documentElement.scrollWidth")
    assert width <= PHONE_WIDTH, f"the page is {width} pixels wide"


def fill_by_keyboard(page: Page) -> None:
    labels = control(page, LABELS)
    expect(labels).to_contain_text("Your plan: http.route")
    expect(labels.get_by_role("button", name="order.id 50+ values")).to_be_visible()
    for_resources = control(page, "Resource attributes to leave out").locator("[data-suggest]")
    expect(for_resources).not_to_be_empty()
    expect(for_resources).not_to_contain_text("region")
    field(page, LABELS).focus()
    page.keyboard.press("Tab")
    expect(labels.get_by_role("button", name="region 3 values")).to_be_focused()
    for key in ["Space", "Tab", "Enter"]:
        page.keyboard.press(key)
    expect(field(page, LABELS)).to_have_value("region")
    page.locator("summary", has_text="Timing").press("Enter")
    field(page, INTERVAL).fill("2s")
    field(page, INTERVAL).press("Enter")


def change_and_reset(page: Page) -> None:
    expect(page.get_by_role("checkbox", name="span-metrics always on")).to_be_disabled()
    expect(page.get_by_role("checkbox", name="local-blocks")).to_have_count(0)
    fill_by_keyboard(page)
    check_outcome(page, "The request failed", INTERVAL)
    expect(field(page, INTERVAL)).to_have_value("2s")
    expect(control(page, INTERVAL).locator(".note.bad")).to_contain_text("15s")
    expect(field(page, LABELS)).to_have_value("region")

    field(page, INTERVAL).fill("30s")
    page.get_by_role("button", name="Preview").click()
    check_outcome(page, "Nothing changes until", "lose the label http_route", "series end")
    expect(page.locator("#outcome tr", has_text=LABELS).locator("td")).to_have_text(["http.route", "region"])
    page.get_by_role("button", name="Save").click()
    check_outcome(page, "Saved.")
    expect(control(page, LABELS)).to_contain_text("set by you")

    page.get_by_label(f"Reset {LABELS}").check()
    page.get_by_role("button", name="Save").click()
    expect(field(page, LABELS)).to_have_value("http.route")
    expect(control(page, LABELS)).not_to_contain_text("set by you")


def refreshes_get_rare(page: Page) -> None:
    page.clock.install()
    page.reload()
    page.evaluate("() => { for (let i = 0; i < 6; i++) document.dispatchEvent(new CustomEvent('refreshed')); }")
    expect(page.locator("main")).to_have_attribute("data-refresh", "60")
    page.evaluate("""() => {
        window.fetches = 0;
        window.fetch = async () => { window.fetches++; return new Response("", { status: 503 }); };
    }""")
    page.clock.run_for(30_000)
    assert page.evaluate("window.fetches") <= 1, "the page keeps its first interval"


def main(url: str, token: str) -> None:
    phone = {"width": PHONE_WIDTH, "height": 740}
    with browser() as chromium, visitor(chromium, url, rejections=(400,), viewport=phone) as context:
        page = context.new_page()
        page.goto("/tenant")
        page.fill("[name=token]", token)
        page.press("[name=token]", "Enter")
        page.get_by_role("link", name="Change your settings").click()
        change_and_reset(page)
        refreshes_get_rare(page)


if __name__ == "__main__":
    main(*sys.argv[1:])
