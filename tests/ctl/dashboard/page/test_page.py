"""The dashboard as a person sees it, in a browser."""

import signal
import time
from collections.abc import Callable
from typing import Any

import pytest
from redis import Redis

from ctl.local.execute.processes import send_signal
from json_documents import document
from waiting import wait_until

pytestmark = pytest.mark.costly

COLOURS = """(() => {
  const band = document.getElementById("slots");
  const pen = band.getContext("2d");
  const at = (share) => pen.getImageData(band.width * share, band.height / 2, 1, 1).data.join();
  return [at(0.1), at(0.5), at(0.9)];
})()"""

STATE = "(({ innerText, classList }) => `${innerText} ${classList[1]}`)(document.getElementById('state'))"
FINDINGS = "document.querySelector('#findings').textContent"
NOTE_CONTRADICTIONS = """
window.contradictions = [];
const [state, problems] = ["state", "problems"].map((id) => document.getElementById(id));
new MutationObserver(() => {
  if (state.className !== problems.className) contradictions.push([state.textContent, problems.textContent]);
}).observe(document.body, { subtree: true, attributeFilter: ["class"] });
"""


def test_it_shows_nodes_and_slots_and_a_fail_over(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    ctl("create", "--base-port", str(free_run(6)), "--timeout", "120")
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    browser.until("document.querySelectorAll('#nodes .primary').length === 3")
    browser.until("document.querySelectorAll('#nodes .replica').length === 3")
    browser.until(f"new Set({COLOURS}).size === 3")
    browser.until(f"{STATE} === 'ok good'")
    assert browser.run("return document.querySelector('#autopilot').hidden")
    colours = browser.run(f"return {COLOURS}")
    victim, successor = ctl.cluster.nodes[0], ctl.cluster.nodes[3]
    script = "import(new URL('words.js', location)).then(({ micros }) => [7, 1e4, 1e5, 2.5e6].map(micros))"
    assert browser.run(f"return {script}") == ["7.0 µs", "10 ms", "100 ms", "2.5 s"]
    for port in (victim.port, successor.port):  # a row out of sight has no innerText
        assert str(port) in browser.run("return document.querySelector('#nodes').textContent")
    browser.run(NOTE_CONTRADICTIONS)
    send_signal(victim.process, signal.SIGKILL)
    browser.until(
        "document.querySelector('#events').innerText.includes(arguments[0])",
        f":{successor.port} is a primary",
    )
    browser.until(f"{STATE} === 'warning warn'")  # a replica serves the slots, but a node is dead
    assert browser.run("return document.querySelector('#problems').className") != "pill good"
    browser.until(
        f"{FINDINGS}.includes(arguments[0])", f"ctl cluster start --dir {ctl.directory} {victim.port}"
    )
    assert "--forget" not in browser.run(f"return {FINDINGS}")
    assert "took over from its primary" in browser.text("#events")
    assert "slots moved" not in browser.text("#events")
    browser.run("return new Promise(requestAnimationFrame)")  # the band is drawn in the next frame
    assert browser.run(f"return {COLOURS}") == colours, "a shard keeps its colour"
    browser.until(
        "document.querySelector('#failovers').innerText.includes(arguments[0])",
        f":{successor.port} was promoted",
    )
    browser.until("document.querySelector('#failovers').innerText.includes('election')")
    ctl("start")
    browser.until(f"{STATE} === 'ok good'")
    assert ctl("status").startswith("cluster ok · ")
    assert "after the request" not in browser.run("return document.querySelector('#failovers').textContent")
    ctl("failover", str(victim.port), "--yes")
    browser.until("document.querySelector('#failovers li').textContent.includes('after the request')")
    ctl("stop")
    browser.until(f"{STATE} === 'no node answers bad'")
    assert browser.run("return window.contradictions") == []


@pytest.mark.slow
def test_the_repair_command_for_a_dead_node_is_visible(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    port = free_run(2)
    ctl("create", "--base-port", str(port), "--nodes", "2", "--timeout", "120")
    ctl("stop", str(port + 1))
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    browser.until("document.querySelector('#findings details[open] button.copy')?.innerText.includes('ctl ')")


@pytest.mark.slow
def test_the_page_shows_one_big_key_among_many_and_the_slow_log_of_a_replica(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    ctl("create", "--base-port", str(free_run(2)), "--nodes", "2", "--timeout", "120")
    primary, replica = ctl.cluster.nodes
    with Redis(port=primary.port) as client:
        client.mset({f"small:{{a}}{number}": "x" for number in range(30_000)})
        client.setrange("big", 30_000_000, "x")
    with Redis(port=replica.port) as client:
        client.config_set("slowlog-log-slower-than", 0)
        client.echo("secret")
        client.config_set("slowlog-log-slower-than", -1)
    browser.open(dashboard("--dir", str(ctl.directory)))
    browser.until("document.querySelector('#memory').textContent.includes('30,001 keys, all scanned')")
    assert browser.run("return document.querySelector('#memory .name').textContent") == "big"
    browser.until("document.querySelector('#slow').textContent.includes('ECHO')")  # a late node is left out
    slow = browser.run("return [...document.querySelectorAll('#slow li')].map((each) => each.textContent)")
    assert any("ECHO took" in line and line.endswith(f":{replica.port}") for line in slow)
    assert "secret" not in "".join(slow)


@pytest.mark.slow
def test_the_page_shows_the_saving_of_compression(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    ctl("create", "--base-port", str(port := free_run(1)), "--nodes", "1", "--replicas", "0")
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    browser.look(width=1400, height=900)
    browser.shows("#nodes .head", "Memory")
    assert "Saving" not in browser.text("#nodes .head")
    with Redis(port=port) as client:
        client.mset({f"{{a}}{number}": document(number) for number in range(1000)})
        client.config_set("string-compression", "yes")
        browser.shows("#nodes .head", "Saving")

        def agrees_with_info() -> bool:
            shown = browser.run("return document.querySelector('#nodes .primary').lastChild.textContent")
            return bool(shown == f"{(client.info()['compression_saved_bytes'] + 512) // 1024}K")

        wait_until(agrees_with_info)


@pytest.mark.slow
def test_the_page_shows_the_age_of_the_last_backup(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    ctl("create", "--base-port", str(free_run(2)), "--nodes", "2", "--timeout", "120")
    taken = ("call", "CONFIG", "SET", "cluster-last-backup")
    ctl(*taken, f"{int(time.time()) - 3 * 86_400} 93600")
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2"))
    browser.until("document.querySelector('#totals').innerText.includes('last backup\\n3 days ago')")
    browser.until("document.querySelector('#totals').innerText.includes('mode\\ndurable')")
    browser.until("document.querySelector('#findings').innerText.includes('backup is 3 days old')")
    ctl(*taken, f"{int(time.time()) - 7300} 93600")
    browser.until("document.querySelector('#totals').innerText.includes('2 h ago')")
    ctl("call", "CONFIG", "SET", "cluster-archived-until", f"{int(time.time()) - 7300}000")
    browser.until("document.querySelector('#totals').innerText.includes('archive lag\\n2 h')")
