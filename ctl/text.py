"""Makes untrusted text (keys, names, replies, log lines) safe for a terminal and for a shell.

A terminal interprets control characters, and reorders text after a right-to-left override. ctl therefore
always prints such characters as escapes: `ctl.core.render.console` and `ctl.cli` pass all output through this
module, and JSON output uses JSON's own escapes.
"""

import json
import re
import shlex
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # `ctl --help` imports this module, and must stay quick
    from gossip.slots import SlotSet

_OBEYED = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f"  # C0 except tab and line feed, DEL, C1
    "\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb"  # bidi, invisible, line ends
    "\ud800-\udfff\U000e0000-\U000e007f]"  # surrogates, tags
)

_SERVER_URL = re.compile(r"\b(?:redis|valkey)s?:/+(?:.*@)?\S*(?<![)'])", re.IGNORECASE)
_LOGIN = re.compile(r"(?<=\w:/)(/?)[^\s/]*:\S*@")

_OF_MANY = {"has": "have", "is": "are", "was": "were", "does": "do"}


def shown(text: str) -> str:
    """Escapes characters that a terminal would interpret (`\\x1b`), except tabs and line feeds."""
    return _OBEYED.sub(_escape, text)


def one_line(text: str) -> str:
    """Like `shown`, but also escapes line feeds and tabs."""
    return shown(text.replace("\n", "\\n").replace("\t", "\\t"))


def without_urls(message: str) -> str:
    """Hides URLs of servers, and the logins in other URLs, in a message that repeats a user's argument."""
    return _LOGIN.sub(r"\1", _SERVER_URL.sub("<URL>", message))


def count(number: int, noun: str, verb: str = "") -> str:
    """Formats a count: `1 slot`, `2,000 slots`, `2 primaries`; with a verb `1 slot has`, `2 slots have`."""
    if number == 1:
        return f"1 {noun} {verb}".rstrip()
    many = f"{noun[:-1]}ies" if noun.endswith("ry") else f"{noun}s"
    return f"{number:,} {many} {_of_many(verb)}".rstrip()


def listed(names: Iterable[str], verb: str = "", limit: int = 6) -> str:
    """Formats a list: `a`, `a, b and 3 more`; with a verb `a has`, `a, b have`."""
    known = list(names)
    more = len(known) - limit
    text = ", ".join(known[:limit]) + (f" and {more} more" if more > 0 else "")
    return f"{text} {_of_many(verb) if len(known) > 1 else verb}".rstrip()


def shortened(slots: SlotSet, limit: int = 6) -> str:
    """The first `limit` ranges, in the notation that operators use."""
    ranges = slots.ranges()
    text = str(slots.from_ranges(ranges[:limit]))
    return text if len(ranges) <= limit else f"{text} and {count(len(ranges) - limit, 'more range')}"


def slots_named(slots: SlotSet, verb: str = "") -> str:
    """Formats slots: `slot 5`, `slots 0-99 200`; with a verb `slot 5 has`, `slots 0-99 200 have`."""
    if len(slots) == 1:
        return f"slot {slots} {verb}".rstrip()
    return f"slots {shortened(slots)} {_of_many(verb)}".rstrip()


def _of_many(verb: str) -> str:
    return _OF_MANY.get(verb, verb.removesuffix("s"))


def span(seconds: float) -> str:
    """Formats a duration in the largest unit that fits twice: `40 s`, `5 min`, `30 h`, `3 days`."""
    for size, unit in ((86_400, "days"), (3600, "h"), (60, "min")):
        if seconds >= 2 * size:
            return f"{int(seconds / size):,} {unit}"
    return f"{max(0, int(seconds))} s"


def name_of(key: bytes) -> str:
    """A key or other name on one line, with invalid UTF-8 bytes escaped."""
    return one_line(key.decode(errors="backslashreplace"))


def quoted(word: str) -> str:
    """Shell-quotes an argument of a command that is printed for the user to copy."""
    if one_line(word) == word:
        return shlex.quote(word)
    escaped = word.replace("\\", "\\\\").replace("'", "\\'")
    # In a shell, \x9b means a byte, not a character.
    escaped = re.sub("[\x80-\x9f]", lambda found: f"\\u{ord(found[0]):04x}", escaped)
    # Python decodes the invalid UTF-8 bytes of an argument as surrogates.
    escaped = re.sub("[\udc80-\udcff]", lambda found: f"\\x{ord(found[0]) & 0xFF:02x}", escaped)
    return f"$'{one_line(escaped)}'"


def json_text(document: object, *, indent: int | None = None) -> str:
    """JSON with terminal control characters escaped; it decodes to the same value."""
    written = json.dumps(document, indent=indent, ensure_ascii=False)
    return _OBEYED.sub(lambda found: json.dumps(found[0])[1:-1], written)


def _escape(found: re.Match[str]) -> str:
    return found[0].encode("unicode_escape").decode()
