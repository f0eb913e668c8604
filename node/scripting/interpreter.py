"""A Lua 5.1 sandbox: compiles and runs untrusted scripts.

A script's environment is built in Lua (`lua/sandbox.lua`) from compiled parts (`node.scripting.lua`), which
also run scripts and their commands. Lupa provides Lua and handles the rare operations: compiling, and
functions such as `redis.log`. Only strings, numbers, booleans and None cross that boundary. No Python object
is reachable by name in Lua, and no exception passes through Lua (`Interpreter._safe`).

Lupa does not protect its own use of Lua's stack: a failed allocation there ends the process. So every value
passed in through lupa is measured first (`Interpreter._fits`). A value that does not fit is replaced by None,
which takes no memory, and the sandbox raises an error.

If an error escapes the sandbox anyway (memory ran out between two protected calls), the interpreter becomes
`broken` and its owner creates a new one.
"""

import os
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any, Protocol

from lupa import lua51

from node.base.parallel import with_node_lock
from node.base.version import REDIS_VERSION
from node.scripting.lua import api
from node.scripting.lua.bridge import Bridge, Commands

MEMORY_LIMIT_BYTES = 256 * 1024 * 1024
_CAPACITY_BYTES = (
    MEMORY_LIMIT_BYTES - 1024 * 1024
)  # the limit for values passed in; the rest is for Lua itself
_NO_LIBRARY = -1
_LUA_SOURCES = {path.stem: path.read_bytes() for path in Path(__file__).with_name("lua").glob("*.lua")}
_ALLOWED = {False: 0, True: 1, None: 2}  # the result of `may_call`, as sandbox.lua expects it

if _missing := api.find(os.fsencode(lua51.__file__)):
    raise ImportError(f"this build of lupa does not export {_missing}; install lupa from PyPI")


class ScriptHost(Protocol):
    """The parts of the node that scripts can reach, apart from its commands."""

    def tick(self) -> bytes | None:
        """Polled while a script runs; returns the error to abort it with, or None to continue."""

    def log(self, level: int, text: bytes) -> None:
        """redis.log: levels 0 (debug) to 3 (warning)."""

    def may_call(self, argv: list[bytes]) -> bool | None:
        """redis.acl_check_cmd: whether the user may run the command; None if there is no such command."""

    def set_repl(self, flags: int) -> None:
        """redis.set_repl: 1 for the AOF, 2 for replicas."""

    def set_resp(self, version: int) -> None:
        """redis.setresp: how replies of commands are written from now on."""


class ScriptMemoryError(Exception):
    """A script and its arguments need more memory than Lua may use."""


class Interpreter:
    """One Lua state. `sha1hex` and `knows_flags` are pure functions that scripts need; `debugger` is the
    callback for lua/debugger.lua.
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
        host: ScriptHost,
        commands: Commands,
        sha1hex: Callable[[bytes], bytes],
        knows_flags: Callable[[bytes], bool],
        debugger: Callable[[bytes, bytes], bytes | bool] | None = None,
    ) -> None:
        self.broken = False
        runtime = self._runtime = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_no_attributes,
        )
        self.bridge = Bridge(commands, host, self.collect, _CAPACITY_BYTES)
        thread, shown = runtime.execute(b"local t = coroutine.create(function() end) return {t}, tostring(t)")
        self.bridge.enter(int(shown.split()[1], 16))  # `thread: 0x…`
        del thread
        services: dict[bytes, Callable[..., Any]] = {
            b"log": host.log,
            b"may_call": lambda packed: _ALLOWED[host.may_call(unpacked(packed))],
            b"set_repl": host.set_repl,
            b"set_resp": host.set_resp,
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
        """Wraps `work` for Lua. A None result becomes True, an exception is stored and becomes False, and a
        result that does not fit in Lua's memory becomes None.
        """

        def run(*args: Any) -> Any:
            try:
                result = with_node_lock(work, *args)
            except BaseException as error:  # noqa: BLE001  raised again by raise_kept
                self.bridge.failure = self.bridge.failure or error
                return False
            if type(result) is bytes and not self._fits(len(result)):
                return None
            return True if result is None else result

        return run

    def _fits(self, size: int) -> bool:
        """Whether Lua has memory for a value of `size` bytes."""
        if self.memory_bytes + size > _CAPACITY_BYTES:
            self.collect()
        return self.memory_bytes + size <= _CAPACITY_BYTES

    @property
    def memory_bytes(self) -> int:
        return self.bridge.memory_bytes

    def collect(self) -> None:
        """Frees what no script can reach any more."""
        self._unlimited(self._runtime.gccollect)

    def close(self) -> None:
        """Releases Lua and breaks the reference cycles through its callbacks; do not use it afterwards."""
        self.broken = True
        del self._compile, self._forget, self._load_library, self._drop_library, self._runtime
        self.bridge.close()

    def compile(self, name: bytes, text: bytes) -> bytes | None:
        """Compiles and stores a script under `name`; returns the error, if any. Raises ScriptMemoryError."""
        wrong: bytes | None = self._checked(self._compile, len(text), name, text)
        return wrong

    def forget(self, name: bytes) -> None:
        self._unlimited(self._forget, name)

    def run_script(self, name: bytes, for_resp3: bool, key_count: int, args: list[bytes]) -> Reply:
        """Runs a compiled script; `args` are the keys and then the arguments. Raises ScriptMemoryError."""
        return self.run_function(_NO_LIBRARY, name, for_resp3, key_count, args)

    def load_library(self, number: int, text: bytes, *, known: bool) -> tuple[list[bytes] | None, bytes]:
        """Runs a library's text. Returns its functions as a flat list of name, flags and description (after a
        `+`, or `-` for none); on failure, None and the error. Raises ScriptMemoryError.

        A `known` library comes with the data set and may use all globals; the first hidden global that it
        used is returned after the list.
        """
        functions, detail = self._checked(self._load_library, len(text), number, text, known)
        return None if functions is None else unpacked(functions), detail

    def drop_library(self, number: int) -> None:
        self._unlimited(self._drop_library, number)

    def run_function(
        self, number: int, name: bytes, for_resp3: bool, key_count: int, args: list[bytes]
    ) -> Reply:
        """Runs a function of a library. Raises ScriptMemoryError."""
        version = 3 if for_resp3 else 2
        size = sum(map(len, args))
        reply: Reply = self._checked(self.bridge.run, size, number, name, version, key_count, args)
        return reply

    def _checked(self, function: Any, size: int, *args: Any) -> Any:
        """Calls Lua with values of `size` bytes in total, and raises any stored exception."""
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
        """Calls Lua without the memory limit, because freeing memory must not fail for lack of it."""
        self.bridge.limit(0)
        function(*args)
        self.bridge.limit(MEMORY_LIMIT_BYTES)

    def raise_kept(self) -> None:
        """Raises the exception stored by a Python callback that Lua called, if any."""
        failure, self.bridge.failure = self.bridge.failure, None
        if failure is not None:
            raise failure


Reply = tuple[bytes, bool]
"""A reply, and whether its error has been counted already."""


def unpacked(text: bytes) -> list[bytes]:
    """Splits strings that Lua passed as one: their lengths, a line break, and then the strings."""
    stop = text.index(b"\n")
    args, at = [], stop + 1
    for size in map(int, text[:stop].split()):
        args.append(text[at : at + size])
        at += size
    return args


@cache
def _compiled_parts() -> dict[str, bytes]:
    """The files in `lua/`, by name. Compiled once, because that is the slowest part of a new interpreter."""
    compile_ = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False).execute(
        b"return function(text) return string.dump(assert(loadstring(text, '@shoal'))) end"
    )
    return {name: compile_(text) for name, text in _LUA_SOURCES.items()}


def _no_attributes(_object: object, _name: object, _is_setting: bool) -> object:
    raise AttributeError("nothing of the host is to be seen")


def _version_number(version: str) -> int:
    major, minor, patch = map(int, version.split("."))
    return major << 16 | minor << 8 | patch
