"""A browser for the tests of the web pages, and checks that apply to every page.

Close contexts, never single pages. Chromium ignores the request to close a page that is just committing a
navigation, and `Page.close` then waits forever: https://github.com/microsoft/playwright/issues/42068.
"""

import os
import re
import shutil
import signal
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from urllib.parse import parse_qsl, urljoin, urlsplit

import greenlet
from playwright.sync_api import Browser, BrowserContext, Page, expect, sync_playwright

from legibility import check_links

PATIENCE_MS = 1000 * int(os.environ.get("SPANMILL_TEST_PATIENCE", "120"))
PHONE_WIDTH = 360
# Shorter than the timeouts of the harness and of nextest, which cannot say where a script waits.
DEADLINE_SECONDS = 450
# Search results have hundreds of links to traces. They differ only in ids, and each one runs a query.
MAX_TRACE_LINKS = 10


def fail_at_deadline() -> None:
    """Ends a script that hangs, and prints its stack. Several calls of Playwright have no timeout."""
    # While the script waits, Playwright runs on another stack.
    script = greenlet.getcurrent()

    def fail(_signal, frame):
        print(f"the script still runs after {DEADLINE_SECONDS} s, at:", file=sys.stderr)
        traceback.print_stack(script.gr_frame or frame)
        os._exit(1)

    signal.signal(signal.SIGALRM, fail)
    signal.alarm(DEADLINE_SECONDS)


@contextmanager
def browser() -> Iterator[Browser]:
    """Starts Chromium, from the `PATH`."""
    fail_at_deadline()
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        yield chromium
        chromium.close()


@contextmanager
def visitor(browser: Browser, origin: str, rejections=(), **options) -> Iterator[BrowserContext]:
    """Opens a browser context for one server, without existing cookies.

    Fails at the end if a page logged anything, violated its content security policy, opened a
    dialog, sent a request to another server, or got an error status that is not in `rejections`.
    """
    context = browser.new_context(base_url=origin, **options)
    context.set_default_timeout(PATIENCE_MS)
    problems = []

    def check_request(request):
        if not request.url.startswith((origin + "/", "data:")):
            problems.append(f"asked for {request.url}")

    def check_response(response):
        if response.status >= 400 and response.status not in rejections:
            problems.append(f"{response.url} answered {response.status}")

    def dismiss(dialog):
        problems.append(f"a dialog says {dialog.message}")
        dialog.dismiss()

    def check_message(message):
        # The check of responses reports these with more details.
        is_rejection = message.text.startswith("Failed to load resource: the server responded")
        # Chromium applies `autofocus` when it draws a frame. Unlike a person, a script can type before that.
        typed_early = message.text.startswith("Autofocus processing was blocked because a document already")
        if not (is_rejection or typed_early):
            problems.append(f"{message.page and message.page.url} logged: {message.text}")

    context.on("request", check_request)
    context.on("response", check_response)
    context.on("dialog", dismiss)
    context.on("console", check_message)
    context.on("weberror", lambda error: problems.append(f"script failed: {error.error}"))
    try:
        yield context
    finally:
        context.close()
        assert not problems, "\n".join(problems)


def open_all_links(context: BrowserContext, start: str) -> set[str]:
    """Follows all links, starting at a page, and returns them.

    One page of each kind is opened and checked in the browser, with the width of a phone. Others
    only have to respond. Of the links to traces, only a few are requested.
    """
    page = context.new_page()
    page.set_viewport_size({"width": PHONE_WIDTH, "height": 740})
    seen, kinds, waiting = set(), Counter(), [start]
    while waiting:
        path = waiting.pop()
        if path in seen:
            continue
        seen.add(path)
        url = urlsplit(path)
        kind = (url.path, *(name for name, _ in parse_qsl(url.query)))
        kinds[kind] += 1
        if url.path == "/trace" and kinds[kind] > MAX_TRACE_LINKS:
            continue
        if kinds[kind] > 1:
            assert (answer := context.request.get(path)).ok, f"{path}: {answer.status}"
            continue
        page.goto(path)
        check_links(page)
        # Links to a part of the page must have a target.
        broken = page.evaluate(
            """() => [...document.querySelectorAll("a[href^='#']")]
                .map((link) => link.getAttribute("href"))
                .filter((part) => !document.getElementById(part.slice(1)))"""
        )
        assert not broken, f"{path} links to {broken}"
        width = page.evaluate("document.documentElement.scrollWidth")
        assert width <= PHONE_WIDTH, f"{path} is {width} pixels wide"
        links = page.evaluate(
            """() => [...document.querySelectorAll("a[href]")]
                .map((link) => link.getAttribute("href"))"""
        )
        for link in links:
            target = urlsplit(urljoin(page.url, link))
            if target.netloc == urlsplit(page.url).netloc:
                waiting.append(target._replace(scheme="", netloc="", fragment="").geturl())
    # Otherwise the last page would go on refreshing itself.
    page.goto("about:blank")
    return seen


def texts(page: Page, selector: str) -> list[str]:
    """Returns the texts of the elements, with normalized white space."""
    found = page.locator(selector).all_text_contents()
    return [re.sub(r"\s+", " ", text).strip() for text in found]


def eventually(check: Callable[[], None]) -> None:
    """Repeats a check until it succeeds."""
    deadline = time.monotonic() + PATIENCE_MS / 1000
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def paths(links: set[str]) -> set[str]:
    """Returns links without their parameters."""
    return {urlsplit(link).path for link in links}
