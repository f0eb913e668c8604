"""Checks a node against what Redis's modules answered and saved: see tests/fixtures/modules.

`ask` sends its arguments as one request and returns the raw reply, as `Wire.call` and `LocalClient.raw` do.
"""

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import hiredis

RECORDINGS = Path(__file__).parents[1] / "fixtures" / "modules"

Ask = Callable[..., Any]


def _request(arguments: list[str]) -> list[bytes]:
    return [argument.encode("latin-1") for argument in arguments]


def parsed(reply: bytes) -> Any:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def replay(
    name: str,
    ask: Ask,
    protocol: int,
    *,
    deliberate: Mapping[str, bytes] = {},
    steady: Callable[[list[bytes], Any], object] = lambda _request, reply: reply,
    pause: Callable[[int], object] = lambda _ms: None,
) -> list[str]:
    """Sends a transcript to an empty node, and returns a line for each reply that differs.

    `deliberate` maps a request (its arguments joined by spaces) to the start of our own reply. A reply that
    varies is parsed, and only what `steady` returns for the request and the reply is compared. `pause` gets
    the milliseconds for which the recording waited.
    """
    ask(b"HELLO", b"%d" % protocol)
    differences = []
    for line in (RECORDINGS / f"transcript-{name}.jsonl").read_text().splitlines():
        entry = json.loads(line)
        if "command" not in entry:  # a pause for Redis's background work
            pause(round(entry["pause"] * 1000))
            continue
        text, request = " ".join(entry["command"]), _request(entry["command"])
        ours, theirs = ask(*request), entry.get(f"resp{protocol}", entry["resp2"]).encode("latin-1")
        if text in deliberate:
            is_right = ours.startswith(deliberate[text])
        elif entry.get("varies") and not ours.startswith(b"-") and ours[:1] == theirs[:1]:
            is_right = steady(request, parsed(ours)) == steady(request, parsed(theirs))
        else:
            is_right = ours == theirs
        if not is_right:
            differences.append(f"{text:.200}: {ours!r:.600}, recorded {theirs!r:.600}")
    return differences


def _description(name: str) -> Any:
    return json.loads((RECORDINGS / f"{name}.json").read_text())


def making_requests(name: str) -> list[list[bytes]]:
    """The requests that made the file."""
    return [_request(arguments) for arguments in _description(name)["made_by"]]


def payloads(name: str) -> dict[bytes, bytes]:
    """The DUMP payload of each key of the file."""
    return {
        each["key"].encode("latin-1"): bytes.fromhex(each["dump_hex"]) for each in _description(name)["keys"]
    }


def _as_recorded(reply: Any) -> Any:
    if isinstance(reply, list):
        return [_as_recorded(part) for part in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def wrong_answers(name: str, ask: Ask) -> list[str]:
    """Asks a node that has the file's data, in RESP2; returns a line for each answer that differs."""
    description = _description(name)
    checks = [(["TYPE", each["key"]], each["type"]) for each in description["keys"]]
    checks += [(each["command"], each["reply"]) for each in description["checks"]]
    answers = ((asked, _as_recorded(parsed(ask(*_request(asked)))), theirs) for asked, theirs in checks)
    return [
        f"{' '.join(asked):.200}: {ours!r:.600}, recorded {theirs!r:.600}"
        for asked, ours, theirs in answers
        if ours != theirs
    ]
