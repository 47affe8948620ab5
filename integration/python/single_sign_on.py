"""Runs oauth2-proxy and nginx with the blocks of docs/operators/single-sign-on.md, and signs a person in.

    single_sign_on.py SPANMILL_ADDRESS OAUTH2_PROXY FREE_ADDRESS NGINX FREE_ADDRESS

spanmill must have the credentials of that page.
"""

import os
import re
import secrets
import subprocess
import sys
import tempfile
import time
import uuid
from contextlib import contextmanager, suppress
from pathlib import Path

import requests
from oidc_provider import Provider

SPANMILL, PROXY_PROGRAM, PROXY, NGINX_PROGRAM, NGINX = sys.argv[1:]
GUIDE = (Path(__file__).parents[2] / "docs/operators/single-sign-on.md").read_text()
PATIENCE = int(os.environ.get("SPANMILL_TEST_PATIENCE", "120"))
SITE = f"http://{NGINX}"
PAGE = f"{SITE}/tenants?a=1&b=x%26y"
PROVIDER = Provider()
PLACEHOLDERS = {
    "https://login.example.com": PROVIDER.url,
    "https://spanmill.example.com": SITE,
    "127.0.0.1:3200": SPANMILL,
    "127.0.0.1:4180": PROXY,
    "PROXY_TOKEN": "test",
    "RANDOM_SECRET": secrets.token_hex(16),
    "oauth2-proxy ": 'exec "$0" ',
}


def block(language):
    text = GUIDE.split(f"```{language}\n")[1].split("\n```")[0]
    text = re.sub("|".join(map(re.escape, PLACEHOLDERS)), lambda found: PLACEHOLDERS[found[0]], text)
    assert "https://" not in text, f"an address is not replaced: {text}"
    return text


def new_browser():
    browser = requests.Session()
    browser.trust_env = False
    return browser


def wait_until(what, condition):
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with suppress(requests.ConnectionError):
            if condition():
                return
        time.sleep(0.05)
    sys.exit(f"waited in vain until {what}")


@contextmanager
def serving(address, *command):
    with subprocess.Popen(command, stdout=sys.stderr) as process:
        try:
            wait_until(f"{address} responds", lambda: new_browser().get(f"http://{address}/oauth2/auth").status_code)
            yield
        finally:
            process.kill()


def oauth2_proxy(flags=""):
    # The test has no HTTPS.
    return serving(PROXY, "sh", "-c", f"{block('sh')} --cookie-secure=false {flags}", PROXY_PROGRAM)


def nginx(directory):
    paths = "".join(f"{name}_temp_path {name};" for name in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
    http = f"http {{ access_log off; {paths} server {{ listen {NGINX};\n{block('nginx')}\n}} }}"
    Path(directory, "nginx.conf").write_text("daemon off; master_process off; pid pid; events {} " + http)
    return serving(NGINX, NGINX_PROGRAM, "-e", "stderr", "-p", directory, "-c", "nginx.conf")


def expect(response, status, text=""):
    assert response.status_code == status and text in response.text, (response.url, response, response.text)
    return response


def sign_in(other_groups=1):
    PROVIDER.groups = [str(uuid.uuid4()) for _ in range(other_groups)] + ["operators"]
    browser = new_browser()
    assert expect(browser.get(PAGE), 200).url == PAGE
    return browser


def is_signed_out(browser):
    return browser.get(PAGE, allow_redirects=False).headers.get("Location", "").startswith(PROVIDER.url)


def history_names_the_person():
    browser = sign_in()
    form = {"tenant": "hooli", "plan": "", "comment": "", "step": "create"}
    expect(browser.post(f"{SITE}/account", form, headers={"Origin": SITE}), 200)
    expect(browser.get(f"{SITE}/api/v1/tenants/hooli/overrides/history"), 200, "olga@example.com (via sso)")
    expect(browser.get(f"{SITE}/oauth2/userinfo"), 200, "operators")


def only_navigation_starts_a_new_sign_in():
    browser = sign_in()
    expect(browser.get(SITE + re.search("/oauth2/sign_out[^`]*", GUIDE)[0]), 200, "Sign in")
    assert not expect(browser.get(PAGE, headers={"Sec-Fetch-Mode": "cors"}), 401).cookies
    assert is_signed_out(browser)
    assert expect(browser.post(PAGE, {"a": "form"}), 200).url == PAGE


def removed_person_loses_access_within_an_hour():
    with oauth2_proxy():
        browser = sign_in()
        (cookie,) = browser.cookies
        assert cookie.expires <= time.time() + 3600, "a sign-in lasts more than an hour"
    PROVIDER.groups = ["staff"]
    # A second stands for the hour. The browser keeps using its cookie, so the proxy itself has to refuse it.
    with oauth2_proxy("--cookie-expire=1s"):
        wait_until("the cookie is refused", lambda: is_signed_out(browser))
    with oauth2_proxy():
        for groups, text in [(["staff"], "none of your groups"), ([], "none of your groups"), (None, "access_denied")]:
            PROVIDER.groups = groups
            expect(new_browser().get(PAGE, headers={"X-Forwarded-Groups": "operators"}), 403, text)


def main():
    with tempfile.TemporaryDirectory() as directory, nginx(directory):
        with oauth2_proxy():
            history_names_the_person()
            only_navigation_starts_a_new_sign_in()
            browser = sign_in(other_groups=200)
        with oauth2_proxy("--skip-provider-button"):
            assert not is_signed_out(browser)
            sign_in()
        with oauth2_proxy(f"--cookie-secret={secrets.token_hex(16)}"):
            assert is_signed_out(browser)
        removed_person_loses_access_within_an_hour()


if __name__ == "__main__":
    main()
