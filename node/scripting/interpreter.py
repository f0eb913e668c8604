"""Lua 5.1 in a box: compiles and runs scripts that nobody trusts.

What a script can see is made in Lua (`lua/sandbox.lua`) of parts that are compiled (`node.compiled.lua`),
which also run scripts and their commands. Lupa brings Lua, and serves what is rare: compiling, and functions
such as `redis.log`. There strings, numbers, booleans and None cross, and nothing else: no Python object has a
name in Lua, and no exception passes through it (`Interpreter._safe`).

lupa has no protection around its own use of Lua's stack: an allocation that fails there ends the process.
So every value that goes in by lupa is measured first (`Interpreter._fits`): one that does not fit is refused
with None, which takes no memory, and the sandbox raises.

An error that leaves the sandbox nevertheless (memory ran out between two protected calls) makes the
interpreter `broken`; whoever owns it takes a new one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Protocol

from lupa import lua51

from node.base.errors import CommandError
from node.base.version import REDIS_VERSION
from node.compiled.lua import api
from node.compiled.lua.bridge import Bridge, Commands

MEMORY_LIMIT_BYTES = 256 * 1024 * 1024
_ROOM_BYTES = MEMORY_LIMIT_BYTES - 1024 * 1024  # for values that go in; the rest is Lua's own
_NO_LIBRARY = -1
_LUA = Path(__file__).with_name("lua")
_ALLOWED = {False: 0, True: 1, None: 2}  # as sandbox.lua takes the answer of `may_call`
_HIDDEN = b"ERR Scripts cannot run: this build of lupa does not export %b. Install lupa from PyPI"


class Surroundings(Protocol):
    """What scripts reach of the node, beside its commands."""

    def tick(self) -> bytes | None:
        """Asked again and again while a script runs: the error with which it shall end, None to go on."""

    def log(self, level: int, text: bytes) -> None:
        """redis.log: levels 0 (debug) to 3 (warning)."""

    def may_call(self, argv: list[bytes]) -> bool | None:
        """redis.acl_check_cmd: whether the user may; None when there is no such command."""

    def set_repl(self, flags: int) -> None:
        """redis.set_repl: 1 for the AOF, 2 for replicas."""

    def set_resp(self, version: int) -> None:
        """redis.setresp: how replies of commands are written from now on."""


class ScriptMemoryError(Exception):
    """A script and its words take more memory than there is for Lua."""


class Interpreter:
    """One state of Lua. `sha1hex` and `knows_flags` are pure functions that scripts need; `debugger` is what
    lua/debugger.lua asks.
    """

    __slots__ = (
        "_compile",
        "_drop_library",
        "_forget",
        "_load_library",
        "_runtime",
        "bridge",
        "broken",
    )

    def __init__(
        self,
        surroundings: Surroundings,
        commands: Commands,
        sha1hex: Callable[[bytes], bytes],
        knows_flags: Callable[[bytes], bool],
        debugger: Callable[[bytes, bytes], bytes | bool] | None = None,
    ) -> None:
        """Raises CommandError with a lupa that hides Lua's functions."""
        if lacking := api.find(lua51.__file__.encode()):
            raise CommandError(_HIDDEN % lacking.encode())
        self.broken = False
        runtime = self._runtime = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_no_attributes,
        )
        self.bridge = Bridge(commands, surroundings, self.collect, _ROOM_BYTES)
        thread, shown = runtime.execute(b"local t = coroutine.create(function() end) return {t}, tostring(t)")
        self.bridge.enter(int(shown.split()[1], 16))  # `thread: 0x…`
        del thread
        services: dict[bytes, Callable[..., Any]] = {
            b"log": surroundings.log,
            b"may_call": lambda packed: _ALLOWED[surroundings.may_call(unpacked(packed))],
            b"set_repl": surroundings.set_repl,
            b"set_resp": surroundings.set_resp,
            b"sha1hex": sha1hex,
            b"knows_flags": knows_flags,
        }
        load = runtime.execute(b"local load = loadstring; return function(code) return load(code) end")
        parts = _compiled_parts()
        compiled = runtime.execute(b"return open()")
        if debugger is not None:
            load(parts["debugger"])(self._safe(debugger))
        self._compile, self._forget, self._load_library, self._drop_library = load(parts["sandbox"])(
            compiled,
            runtime.table_from({name: self._safe(work) for name, work in services.items()}),
            load(parts["named_arguments"])(),
            REDIS_VERSION.encode(),
            _version_number(REDIS_VERSION),
        )
        self.bridge.limit(MEMORY_LIMIT_BYTES)

    def _safe(self, work: Callable[..., Any]) -> Callable[..., Any]:
        """`work` for Lua: no result becomes True, an exception is kept and becomes False, and a result for
        which there is no memory becomes None.
        """

        def run(*args: Any) -> Any:
            try:
                result = work(*args)
            except BaseException as failed:  # noqa: BLE001  raised again by raise_kept
                self.bridge.failure = self.bridge.failure or failed
                return False
            if type(result) is bytes and not self._fits(len(result)):
                return None
            return True if result is None else result

        return run

    def _fits(self, size: int) -> bool:
        """Whether Lua can take a value of so many bytes."""
        if self.memory_bytes + size > _ROOM_BYTES:
            self.collect()
        return self.memory_bytes + size <= _ROOM_BYTES

    @property
    def memory_bytes(self) -> int:
        return self.bridge.memory_bytes

    def collect(self) -> None:
        """Frees what no script can reach any more."""
        self._unlimited(self._runtime.gccollect)

    def close(self) -> None:
        """Lets go of Lua; the interpreter is not used any more. Breaks the circles through what Lua calls."""
        self.broken = True
        del self._compile, self._forget, self._load_library, self._drop_library, self._runtime
        self.bridge.close()

    def compile(self, name: bytes, text: bytes) -> bytes | None:
        """Keeps a script under `name`; else what is wrong with it. Raises ScriptMemoryError."""
        wrong: bytes | None = self._checked(self._compile, len(text), name, text)
        return wrong

    def forget(self, name: bytes) -> None:
        self._unlimited(self._forget, name)

    def run_script(self, name: bytes, for_resp3: bool, key_count: int, words: list[bytes]) -> Reply:
        """Runs what `compile` kept; `words` are the keys and then the arguments. Raises ScriptMemoryError."""
        return self.run_function(_NO_LIBRARY, name, for_resp3, key_count, words)

    def load_library(self, number: int, text: bytes, *, known: bool) -> tuple[list[bytes] | None, bytes]:
        """Runs a library's text: its functions as name, flags, description (behind a `+`, or `-` for none)
        and so on; else None and what is wrong. Raises ScriptMemoryError.

        A `known` one comes with the data set and may use all globals; the first that it used stands behind
        its functions.
        """
        functions, told = self._checked(self._load_library, len(text), number, text, known)
        return None if functions is None else unpacked(functions), told

    def drop_library(self, number: int) -> None:
        self._unlimited(self._drop_library, number)

    def run_function(
        self, number: int, name: bytes, for_resp3: bool, key_count: int, words: list[bytes]
    ) -> Reply:
        """Runs a function of a library. Raises ScriptMemoryError."""
        version = 3 if for_resp3 else 2
        size = sum(map(len, words))
        reply: Reply = self._checked(self.bridge.run, size, number, name, version, key_count, words)
        return reply

    def _checked(self, function: Any, size: int, *args: Any) -> Any:
        """Calls Lua with values of `size` bytes in all, and raises what was kept."""
        if not self._fits(3 * size):
            raise ScriptMemoryError
        try:
            result = function(*args)
        except (lua51.LuaError, MemoryError) as error:
            self.broken = True
            self.raise_kept()
            raise ScriptMemoryError from error
        self.raise_kept()
        return result

    def _unlimited(self, function: Any, *args: Any) -> None:
        """Calls Lua to make room, which must not fail because there is none."""
        self.bridge.limit(0)
        function(*args)
        self.bridge.limit(MEMORY_LIMIT_BYTES)

    def raise_kept(self) -> None:
        """Raises what Python has raised while it was called by Lua."""
        failure, self.bridge.failure = self.bridge.failure, None
        if failure is not None:
            raise failure


Reply = tuple[bytes, bool]
"""A reply, and whether its error has been counted already."""


def unpacked(text: bytes) -> list[bytes]:
    """Words that crossed as one: their lengths, a line break, and the words."""
    stop = text.index(b"\n")
    words, at = [], stop + 1
    for size in map(int, text[:stop].split()):
        words.append(text[at : at + size])
        at += size
    return words


@cache
def _compiled_parts() -> dict[str, bytes]:
    """What is in `lua/`, by name: compiled once, since that takes longer than all else of an interpreter."""
    compile_ = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False).execute(
        b"return function(text) return string.dump(assert(loadstring(text, '@shoal'))) end"
    )
    return {path.stem: compile_(path.read_bytes()) for path in _LUA.glob("*.lua")}


def _no_attributes(_object: object, _name: object, _is_setting: bool) -> object:
    raise AttributeError("nothing of the host is to be seen")


def _version_number(version: str) -> int:
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch
