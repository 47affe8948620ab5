"""Checks in the browser that a page can be read."""

from playwright.sync_api import Page

MAP_FAULTS = """() => {
    const faults = new Set();
    const all = (selector) => [...document.querySelectorAll(`#map-graph ${selector}`)];
    for (const text of all(".node > text")) {
        const box = text.getBBox();
        const room = text.parentNode.querySelector(".shape").getBBox().width;
        if (text.textContent.includes("…") || box.x + box.width > room) faults.add(`cut: ${text.textContent}`);
        const pixels = parseFloat(getComputedStyle(text).fontSize) * text.getScreenCTM().a;
        if (text.matches(".name") && pixels < 10) faults.add(`names have ${pixels} pixels`);
    }
    const labels = all("text").map((text) => [text.textContent, text.getBoundingClientRect()]);
    for (const line of all(".edge > path")) {
        const toScreen = line.getScreenCTM();
        for (let at = line.getTotalLength(); at > 0; at -= 4) {
            const { x, y } = line.getPointAtLength(at).matrixTransform(toScreen);
            for (const [text, box] of labels) {
                if (x > box.left && x < box.right && y > box.top && y < box.bottom) faults.add(`crossed: ${text}`);
            }
        }
    }
    return [...faults];
}"""

# Menus and the map have their own look.
PLAIN_LINKS = """() => {
    const color = getComputedStyle(document.body).color;
    return [...document.querySelectorAll("main a[href]:not(nav a, svg a, [aria-current])")]
        .filter((link) => {
            const style = getComputedStyle(link);
            return style.color === color && style.textDecorationLine === "none";
        })
        .map((link) => link.textContent);
}"""


def check_map(page: Page) -> None:
    """Checks that names are whole and large enough, and that no line crosses a label."""
    assert page.locator("#map-graph .node").count(), f"{page.url} has no map"
    faults = page.evaluate(MAP_FAULTS)
    assert not faults, f"{page.url}: {faults}"


def check_links(page: Page) -> None:
    """Checks that each link has a color or an underline."""
    plain = page.evaluate(PLAIN_LINKS)
    assert not plain, f"{page.url} has links that look like text: {plain[:5]}"
