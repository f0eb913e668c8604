"""One script under the debugger: where it stops, and what the commands of `redis-cli --ldb` do at a stop.

The script stops before its first line. At a stop the client gets an array of lines and sends one command;
this repeats until a command resumes the script. Work that needs Lua's stack is passed to `lua/debugger.lua`.

Source: the replies of Redis 8.8, whose prefixes (`<value>`, `->`, `<endsession>`) redis-cli relies on.
"""

import time
from collections.abc import Callable, Generator

import hiredis

from node.base.integers import parse_integer
from node.scripting.supervision import ScriptSupervisor

RUNNING_MAX_S = 5.0  # without a stop
LINES_MAX = 10_000  # buffered until the next stop
_SHOWN_BYTES, _SHOWN_BYTES_MIN = 256, 60
_SHOWN_ARGS = 10
_AROUND = 5  # lines
_ABORT = b"aERR script aborted for user request"
_COMMANDS = (
    b"help", b"step", b"next", b"continue", b"list", b"whole", b"print", b"break", b"trace", b"eval",
    b"redis", b"maxlen", b"abort",
)  # fmt: skip
_BY_NAME = {arg: name for name in _COMMANDS for arg in (name, name[:1])}
_HELP = b"""Debugger commands; the first letter is enough:
step, next           Run this line, and stop before the next.
continue             Run until a breakpoint.
list [line [count]]  Show count lines around a line; 0 is the current line.
whole                Show the whole script.
print [name]         Show all local variables, or one; KEYS and ARGV too.
break [line ...]     Show or add breakpoints; -line removes one, 0 all.
trace                Show the stack.
eval code            Run Lua code, which sees no local variables.
redis command ...    Run a command.
maxlen [bytes]       Truncate values and replies to this length; 0 shows all.
abort                End the script.
In the script, redis.debug(value, ...) shows values, and redis.breakpoint() stops before the next line."""
_ESCAPES = {
    ord(plain): b"\\" + letter.encode() for plain, letter in zip('\\"\n\r\t\a\b', '\\"nrtab', strict=True)
}

Orders = Generator[bytes, bytes]
"""Requests to Lua, each of which is answered with lines."""


class DebugSession:
    """The script's `ScriptHost`, and the runner of its commands. `converse` sends the client a reply and
    returns the client's next request.
    """

    def __init__(self, text: bytes, runs: ScriptSupervisor, converse: Callable[[bytes], list[bytes]]) -> None:
        self._source = text.removesuffix(b"\n").split(b"\n")
        self._converse = converse
        self._runs = runs
        self.log, self.may_call, self.set_resp = runs.log, runs.may_call, runs.set_resp
        self._lines: list[bytes] = []
        self._breakpoints: list[int] = []
        self._line = 0
        self._shown_bytes = _SHOWN_BYTES
        self._steps = True
        self._asks_to_stop = self._is_aborted = False
        self._stop_at_s = 0.0
        self._orders: Orders | None = None

    def last_lines(self) -> bytes:
        """The lines that the client gets before the script's reply."""
        self._lines.append(b"<endsession>")
        return self._take_lines()

    # What Lua calls

    def hear(self, event: bytes, text: bytes) -> bytes | bool:
        """The callback that lua/debugger.lua calls as `ask`."""
        if event == b"breakpoint":
            self._asks_to_stop = True
        elif event == b"debug":
            self._show(b"<debug> line %d: %b" % (self._line, text))
        elif event == b"line":
            self._line = int(text)
            if self._is_aborted:  # the script has caught the error
                return _ABORT
            if reason := self._reason_to_stop():
                self._orders = self._stop(reason)
                return next(self._orders, True)
        elif self._orders is not None:
            try:
                return self._orders.send(text)
            except StopIteration:
                self._orders = None
        return True

    def call(self, argv: list[bytes]) -> bytes:
        return self._call_shown(argv) if self._steps else self._runs.call(argv)

    def tick(self) -> bytes | None:
        """Does nothing: the child process serves no other clients."""

    def set_repl(self, flags: int) -> None:
        """Does nothing: the kept changes of a debugged script always go to both replicas and the AOF."""

    # Stops

    def _reason_to_stop(self) -> bytes:
        if self._asks_to_stop:
            return b"redis.breakpoint() called"
        if self._line in self._breakpoints:
            return b"break point"
        if self._steps:
            return b"step over"
        return b"timeout reached, infinite loop?" if time.monotonic() > self._stop_at_s else b""

    def _stop(self, reason: bytes) -> Orders:
        self._asks_to_stop = False
        self._lines += [b"* Stopped at %d, stop reason = %b" % (self._line, reason), self._marked(self._line)]
        while True:
            arg, *rest = self._converse(self._take_lines())
            name = _BY_NAME.get(arg.lower())
            if name in (b"step", b"next", b"continue"):
                self._steps, self._stop_at_s = name != b"continue", time.monotonic() + RUNNING_MAX_S
                return
            if name == b"abort":
                self._is_aborted = True
                yield _ABORT
            elif name == b"trace":
                self._trace((yield b"t"))
            elif name == b"print":
                for line in (yield b"v" + rest[0] if rest else b"l").split(b"\n"):
                    self._show(line)
            elif name == b"eval":
                self._show((yield b"e" + b" ".join(rest)))
            else:
                self._answer(name, rest)

    def _answer(self, name: bytes | None, rest: list[bytes]) -> None:
        """Handles the commands that do not need Lua."""
        numbers = [parse_integer(arg) or 0 for arg in rest]
        if name == b"help":
            self._lines += _HELP.split(b"\n")
        elif name == b"whole":
            self._list(1, len(self._source))
        elif name == b"list":
            self._list(numbers[0] if rest and numbers[0] else self._line, numbers[1] if rest[1:] else _AROUND)
        elif name == b"break":
            self._break(rest)
        elif name == b"maxlen":
            if rest:
                self._shown_bytes = numbers[0] and max(numbers[0], _SHOWN_BYTES_MIN)
            limit = b"truncated at %d bytes" % self._shown_bytes if self._shown_bytes else b"unlimited"
            self._lines.append(b"<value> replies are %b." % limit)
        elif name == b"redis" and rest:
            self._call_shown(rest)
        else:
            self._lines.append(b"<error> Unknown Redis Lua debugger command or wrong number of arguments.")

    def _break(self, args: list[bytes]) -> None:
        lines, points = self._lines, self._breakpoints
        if not args and not points:
            lines.append(b"No breakpoints set. Use 'b <line>' to add one.")
        elif not args:
            lines += [b"%d breakpoints set:" % len(points), *map(self._marked, points)]
        for arg in args:
            line = parse_integer(arg)
            if line is None:
                lines.append(b"Invalid argument:'%b'" % arg)
            elif line == 0:
                points.clear()
                lines.append(b"All breakpoints removed.")
            elif -line in points:
                points.remove(-line)
                lines.append(b"Breakpoint removed.")
            elif line < 0:
                lines.append(b"No breakpoint in the specified line.")
            elif line > len(self._source) or line in points:
                lines.append(b"Wrong line number.")
            else:
                points.append(line)
                self._list(line, 1)

    def _call_shown(self, argv: list[bytes]) -> bytes:
        more = [b"... (%d more)" % (len(argv) - _SHOWN_ARGS)] if len(argv) > _SHOWN_ARGS else []
        self._show(b" ".join([b"<redis>", *argv[:_SHOWN_ARGS], *more]))
        reply = self._runs.call(argv)
        if reply.startswith(b"-"):
            self._show(b"<error> " + reply[1:-2])
        elif reply.startswith(b"+"):
            self._show(b"<reply> " + _readable(reply[:-2]))
        else:
            reader = hiredis.Reader()
            reader.feed(reply)
            self._show(b"<reply> " + _readable(reader.gets()))
        return reply

    # Lines

    def _trace(self, frames: bytes) -> None:
        for depth, frame in enumerate(frames.split(b"\n")):
            line, _, name = frame.partition(b" ")
            self._lines += [b"%b %b:" % (b"From" if depth else b"In", name), self._marked(int(line))]

    def _list(self, middle: int, around: int) -> None:
        lines = range(max(1, middle - around), min(len(self._source), middle + around) + 1)
        self._lines += map(self._marked, lines)

    def _marked(self, line: int) -> bytes:
        mark = (b"->" if line == self._line else b"  ") + (b"#" if line in self._breakpoints else b" ")
        text = self._source[line - 1] if 0 < line <= len(self._source) else b"<out of range source code line>"
        return b"%b%-3d %b" % (mark, line, text)

    def _show(self, line: bytes) -> None:
        """Adds a line of script output, limiting both its length and the number of lines."""
        if len(self._lines) < LINES_MAX:
            is_long = 0 < self._shown_bytes < len(line)
            self._lines.append(line[: self._shown_bytes] + b" ..." if is_long else line)

    def _take_lines(self) -> bytes:
        lines, self._lines = self._lines, []
        plain = [b"+%b\r\n" % line.replace(b"\r", b" ").replace(b"\n", b" ") for line in lines]
        return b"*%d\r\n%b" % (len(plain), b"".join(plain))


def _readable(value: object) -> bytes:
    """A reply in one line."""
    if isinstance(value, bytes):
        letters = (_ESCAPES.get(c) or (b"%c" % c if 32 <= c < 127 else b"\\x%02x" % c) for c in value)
        return b'"%b"' % b"".join(letters)
    if isinstance(value, dict):
        return b"{%b}" % b",".join(b"%b => %b" % (_readable(k), _readable(v)) for k, v in value.items())
    if isinstance(value, list):
        return b"[%b]" % b",".join(map(_readable, value))
    return b"NULL" if value is None else str(value).encode()
