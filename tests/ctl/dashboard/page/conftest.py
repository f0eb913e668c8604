"""Chromium and Firefox, headless, driven by WebDriver: JSON over HTTP, for which Python's library is enough.

Source: https://www.w3.org/TR/webdriver2/
"""

import base64
import json
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from programs import program

DEADLINE_S = 60.0
ELEMENT = "element-6066-11e4-a52e-4f735466cecf"
QUIET = (
    "--headless=new", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--hide-scrollbars",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",  # or it asks for its maker's servers
)  # fmt: skip
CTL = f"""
import runpy
from ctl.dashboard.execute.keys import connection, session
from ctl.memory import execute
connection.TIMEOUT_S = session.PATIENCE_S = {DEADLINE_S}
execute.SAMPLED_WITHIN_S = {DEADLINE_S}  # a busy machine would end the scan of keys early
runpy.run_module("ctl.cli", run_name="__main__", alter_sys=True)
"""


class Browser:
    """One window. Scripts see the page as its own do."""

    def __init__(self, driver: str, session: str) -> None:
        self._root = f"{driver}/session/{session}"

    def call(self, method: str, path: str, **body: Any) -> Any:
        return ask(method, f"{self._root}{path}", body if method == "POST" else None)

    def open(self, url: str) -> None:
        self.call("POST", "/url", url=url)

    def run(self, script: str, *arguments: Any) -> Any:
        """What `script` returns."""
        return self.call("POST", "/execute/sync", script=script, args=list(arguments))

    def until(self, script: str, *arguments: Any, every_s: float = 0.02) -> Any:
        """What the expression `script` gives once it is true of the page."""
        deadline = time.monotonic() + DEADLINE_S
        while not (found := self.run(f"return {script}", *arguments)):
            if time.monotonic() > deadline:
                pytest.fail(f"never true: {script}\n{self.text('body')}")
            time.sleep(every_s)
        return found

    def text(self, selector: str) -> str:
        found = self.run("return document.querySelector(arguments[0])?.innerText ?? ''", selector)
        assert isinstance(found, str)
        return found

    def press(self, *keys: str) -> None:
        """Keys one after the other, wherever the focus is; special ones by their code points."""
        actions = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        self.call("POST", "/actions", actions=[{"type": "key", "id": "keyboard", "actions": actions}])

    def click(self, text: str, among: str = "button") -> None:
        """Clicks the first visible, enabled element with that text, once there is one."""
        self.until(
            """[...document.querySelectorAll(arguments[1])]
              .filter((each) => each.innerText === arguments[0] && each.checkVisibility() && !each.disabled)
              .some((each) => each.click() ?? true)""",
            text,
            among,
        )

    def choose(self, **values: str) -> None:
        """Fills in the form of a change, each field once it accepts the value."""
        script = """((field) => field && (field.value = arguments[1], field.value === arguments[1])
          && ["input", "change"].every((kind) => field.dispatchEvent(new Event(kind, {bubbles: true})))
        )(document.querySelector(`#change:not([hidden]) [name=${arguments[0]}]`))"""
        for name, value in values.items():
            self.until(script, name, value)

    def focus(self, selector: str) -> None:
        self.run("document.querySelector(arguments[0]).focus()", selector)

    def column(self, title: str) -> list[str]:
        """The cells of the table of nodes, also those that are out of sight."""
        self.run("document.querySelector('#nodes').scrollIntoView()")
        script = "return [...document.querySelectorAll(arguments[0])].map((cell) => cell.textContent)"
        return list(self.run(script, f"#nodes [data-title='{title}']"))

    def shows(self, selector: str, *texts: str) -> None:
        """Waits until the element has all these texts."""
        has = "document.querySelector(arguments[0])?.innerText.includes(text)"
        self.until(f"arguments[1].every((text) => {has})", selector, texts)

    def look(self, *, width: int, height: int, dark: bool = False) -> None:
        """The size and the colours that the page is to have."""
        sized = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600}
        self.devtools("Emulation.setDeviceMetricsOverride", **sized)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.devtools("Emulation.setEmulatedMedia", features=[scheme])

    def devtools(self, command: str, **parameters: Any) -> Any:
        return self.call("POST", "/goog/cdp/execute", cmd=command, params=parameters)

    def picture(self, path: Path, *, whole: bool = False) -> None:
        """What is seen, or the `whole` page, as PNG."""
        taken = self.devtools("Page.captureScreenshot", captureBeyondViewport=whole)
        path.write_bytes(base64.b64decode(taken["data"]))


def ask(method: str, url: str, body: Any = None) -> Any:
    """The value of a reply. Raises AssertionError for an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=120) as reply:
            return json.loads(reply.read())["value"]
    except urllib.error.HTTPError as error:
        with error:
            raise AssertionError(f"{method} {url}: {error.read().decode()[:2000]}") from None


@contextmanager
def driver_at(port: int, name: str) -> Iterator[str]:
    """The address of a WebDriver server; tests are skipped where it is not installed."""
    process = subprocess.Popen(
        [program(name), f"--port={port}"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                if ask("GET", f"http://127.0.0.1:{port}/status")["ready"]:
                    break
            except OSError:
                assert process.poll() is None, f"{name} has ended"
                assert time.monotonic() < deadline, f"{name} does not answer"
                time.sleep(0.02)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait()


@contextmanager
def window_of(driver: str, wanted: dict[str, Any]) -> Iterator[Browser]:
    session = ask("POST", f"{driver}/session", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]
    window = Browser(driver, session)
    try:
        yield window
    finally:
        window.call("DELETE", "")


@pytest.fixture(scope="session")
def chromium(free_port: Callable[[], int], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """One for all tests: its start takes more than most of them."""
    root = ["--no-sandbox"] if os.geteuid() == 0 else []
    options = {
        "binary": program("chromium"),
        "args": [*QUIET, *root, f"--user-data-dir={tmp_path_factory.mktemp('chromium')}"],
    }
    with (
        driver_at(free_port(), "chromedriver") as driver,
        window_of(driver, {"browserName": "chrome", "goog:chromeOptions": options}) as window,
    ):
        yield window


@pytest.fixture
def firefox(free_port: Callable[[], int]) -> Iterator[Browser]:
    offline = {"network.dns.disabled": True, "network.proxy.type": 0}  # or it asks for its maker's servers
    options = {"binary": program("firefox-esr"), "args": ["-headless"], "prefs": offline}
    with (
        driver_at(free_port(), "geckodriver/geckodriver") as driver,
        window_of(driver, {"moz:firefoxOptions": options}) as window,
    ):
        yield window


@pytest.fixture
def browser(chromium: Browser) -> Iterator[Browser]:
    """With an empty page, as if it had just been started: our pages keep nothing in it."""
    yield chromium
    chromium.open("about:blank")
    chromium.devtools("Emulation.clearDeviceMetricsOverride")
    chromium.devtools("Emulation.setEmulatedMedia", features=[])


class Dashboards(ExitStack):
    """Calling it starts `ctl cluster dashboard`, and gives the page's address. `process` is the latest."""

    def __call__(self, *arguments: str) -> str:
        command = [sys.executable, "-c", CTL, "cluster", "dashboard", "--no-browser", "--json", *arguments]
        self.process = self.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        self.callback(self.interrupt, self.process)
        assert self.process.stdout is not None
        document = json.loads(self.process.stdout.readline())
        assert "url" in document, document
        return str(document["url"])

    @staticmethod
    def interrupt(process: subprocess.Popen[str]) -> None:
        """Ctrl-C has to end it well."""
        process.send_signal(signal.SIGCONT)
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE_S) == 0


@pytest.fixture
def dashboard() -> Iterator[Dashboards]:
    with Dashboards() as dashboards:
        yield dashboards


@pytest.fixture(scope="module")
def shared_dashboard() -> Iterator[Dashboards]:
    with Dashboards() as dashboards:
        yield dashboards
