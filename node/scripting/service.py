"""A node's scripts and functions: looks up the one to run, runs it in Lua, and builds the reply.

Scripts and functions have one interpreter each, created on first use. An interpreter that is broken, because
Lua ran out of memory at a bad moment, is replaced. Scripts are then recompiled when they are called, and
libraries are reloaded at once.

Each worker thread has a further interpreter, for the scripts that touch only their declared keys.
"""

from collections.abc import Callable

from node.acl.service import Acl
from node.base.errors import CommandError
from node.base.parallel import worker_number
from node.context import NodeContext
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.propagation import PropagationLog
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import OP_FUNCTION, OP_FUNCTION_PRE_RELEASE
from node.formats.rdb.primitives import Reader, Writer
from node.formats.rdb.value import FOOTER_BYTES, WRITTEN_VERSION, dialect_of
from node.observe.info import Derived, Fields, If, Of, Provider, Size, Sources
from node.observe.memory import human
from node.scripting.child import ChildProcesses
from node.scripting.debugger import Debugger
from node.scripting.evaluation import NO_MEMORY, Evaluation
from node.scripting.interpreter import Interpreter, ScriptMemoryError
from node.scripting.key_analysis import keeps_to_declared_keys, may_call, may_use_result
from node.scripting.libraries import FunctionLibraries, Library
from node.scripting.lua.bridge import Commands
from node.scripting.script_flags import library_header, parse_flags
from node.scripting.scripts import Script, ScriptCache, ScriptSource, sha1hex
from node.scripting.stepping import DebugSession
from node.scripting.supervision import ScriptSupervisor


class Scripting(Evaluation):
    """Runs the node's scripts and functions."""

    def __init__(
        self,
        context: NodeContext,
        *,
        propagation: PropagationLog,
        forks: ChildProcesses,
        acl: Acl,
        is_moving_slot: Callable[[], bool],
    ) -> None:
        super().__init__(ScriptSupervisor(context, propagation=propagation, acl=acl), ScriptCache())
        self._log = context.log
        self._for_scripts: Interpreter | None = None
        self._for_functions: Interpreter | None = None
        self._for_workers: dict[int, Interpreter] = {}  # by number
        self.debugger = Debugger(
            context,
            runs=self.runs,
            propagation=propagation,
            forks=forks,
            new_interpreter=_debugged_interpreter,
            is_moving_slot=is_moving_slot,
        )
        self.debugged = self.debugger.wanted
        context.clients.on_removed.append(self.confined.discard)

    def _new_interpreter(self) -> Interpreter:
        """Creates a Lua state. Raises CommandError."""
        return Interpreter(self.runs, self.runs, sha1hex, _knows_flags)

    @property
    def _interpreter(self) -> Interpreter:
        interpreter = self._for_scripts
        if interpreter is None or interpreter.broken:
            if interpreter is not None:
                interpreter.close()
            interpreter = self._for_scripts = self._new_interpreter()
        return interpreter

    @property
    def libraries(self) -> FunctionLibraries:
        interpreter = self._for_functions
        if self.loaded is None or interpreter is None:
            interpreter = self._for_functions = self._new_interpreter()
            self.loaded = FunctionLibraries(interpreter)
        elif interpreter.broken:
            interpreter.close()
            interpreter = self._for_functions = self._new_interpreter()
            self.loaded.move_to(interpreter)
        return self.loaded

    # Scripts

    def compile(self, given: bytes, by_name: bool) -> Script:
        """The script with this text or name, compiled. Raises CommandError."""
        try:
            return (self.scripts.of_name if by_name else self.scripts.of_text)(given, self._interpreter)
        except ScriptMemoryError:
            raise CommandError(NO_MEMORY) from None

    def add_workers(self, dispatchers: list[Dispatcher]) -> None:
        self.runs.of_workers += [self.runs.for_worker(dispatcher) for dispatcher in dispatchers]

    def is_confined(self, script: Script) -> bool:
        return keeps_to_declared_keys(script.text, self.runs.deps.table.resolve)

    def may_use_count(self, source: ScriptSource) -> bool:
        """Whether a script or a library may use the result of PUBLISH."""
        if source.may_use_count is None:
            source.may_use_count = may_use_result(source.text, self.name_of(b"PUBLISH"))
        return source.may_use_count

    def may_call_info(self, source: ScriptSource) -> bool:
        if source.may_call_info is None:
            source.may_call_info = may_call(source.text, self.name_of(b"INFO"))
        return source.may_call_info

    def compile_for_worker(self, script: Script) -> Interpreter:
        """The calling worker's interpreter, with the script compiled in it. Raises CommandError."""
        number = worker_number()
        interpreter = self._for_workers.get(number)
        if interpreter is None or interpreter.broken:
            if interpreter is not None:
                interpreter.close()
            runs = self.runs.of_workers[number - 1]
            interpreter = self._for_workers[number] = Interpreter(runs, runs, sha1hex, _knows_flags)
        if interpreter not in script.copies:
            try:
                self.scripts.copy_to(script, interpreter)
            except ScriptMemoryError:
                raise CommandError(NO_MEMORY) from None
        return interpreter

    def load_script(self, text: bytes) -> bytes:
        """SCRIPT LOAD: returns the script's SHA-1. Raises CommandError."""
        try:
            return self.scripts.of_text(text, self._interpreter, keep=True).name
        except ScriptMemoryError:
            raise CommandError(NO_MEMORY) from None

    def flush_scripts(self) -> None:
        self.scripts.clear()
        if self.exchange is not None:
            self.exchange.flushed()
        while self._for_workers:
            self._for_workers.popitem()[1].close()
        if self._for_scripts is not None:
            self._for_scripts.close()
            self._for_scripts = None

    # Functions

    def load_library(self, text: bytes, replace: bool, from_primary: bool) -> bytes:
        """FUNCTION LOAD: returns the library's name. `from_primary`: sent by a primary, so there is no time
        limit.

        Raises CommandError.
        """
        try:
            with self.runs.loading(from_primary):
                library = self.libraries.load(text, replace, known=from_primary)
        except ScriptMemoryError:
            raise CommandError(NO_MEMORY) from None
        self._warn_of(library)
        return library.name

    def _warn_of(self, library: Library) -> None:
        if library.hidden_global:
            name, used = _text(library.name), _text(library.hidden_global)
            self._log.warning(
                f"The library {name} uses '{used}' at load time. Redis and Valkey refuse that, and exit "
                "if they replicate this node, so new libraries may not do it. Move that code into a function "
                "and load the library again."
            )

    def flush_libraries(self) -> None:
        self.loaded = None
        if self._for_functions is not None:
            self._for_functions.close()
            self._for_functions = None

    def texts(self) -> list[bytes]:
        """The libraries, as snapshots hold them."""
        return self.loaded.texts() if self.loaded is not None else []

    def take(self, texts: list[bytes]) -> None:
        """Replaces all libraries with those of a loaded data set. A library that fails to load is logged and
        skipped, so that it does not fail the whole data set.
        """
        self.flush_libraries()
        for text in texts:
            try:
                self.load_library(text, replace=True, from_primary=True)
            except CommandError as refused:
                self._log.warning(f"A function library was not loaded: {refused}")

    def dump(self) -> bytes:
        """FUNCTION DUMP."""
        writer = Writer(compress=True)
        for text in self.texts():
            writer.out.append(OP_FUNCTION)
            writer.write_string(text)
        out = writer.out
        out += WRITTEN_VERSION.to_bytes(2, "little")
        out += crc64(out).to_bytes(8, "little")
        return bytes(out)

    def restore(self, payload: bytes, policy: bytes, from_primary: bool) -> None:
        """FUNCTION RESTORE with a policy: APPEND, REPLACE or FLUSH. Raises CommandError."""
        texts = _texts_of(payload)
        try:
            with self.runs.loading(from_primary):
                self.libraries.join(texts, replace=policy == b"REPLACE", alone=policy == b"FLUSH", known=True)
        except ScriptMemoryError:
            raise CommandError(NO_MEMORY) from None
        for name in dict.fromkeys(library_header(text)[0] for text in texts):
            self._warn_of(self.libraries.by_name[name])

    def function_counts(self) -> tuple[int, int]:
        """Returns the numbers of libraries and of functions."""
        libraries = self.loaded
        return (len(libraries.by_name), len(libraries.functions)) if libraries is not None else (0, 0)

    # Memory

    def memory_bytes(self) -> int:
        """What the interpreters hold, garbage included."""
        functions = self._for_functions
        return self._scripts_bytes() + (0 if functions is None else functions.memory_bytes)

    def _scripts_bytes(self) -> int:
        held = 0 if self._for_scripts is None else self._for_scripts.memory_bytes
        for interpreter in self._for_workers.values():
            held += interpreter.memory_bytes
        return held

    # INFO

    def info_memory(self) -> Provider:
        """Fields of INFO memory."""
        return Derived(
            _memory_fields,
            If(Of(self, "_for_scripts"), self._scripts_bytes, 0),
            self.memory_bytes,
            Of(self.scripts, "text_bytes"),
            Size(Of(self.scripts, "by_name")),
            If(Of(self, "loaded"), lambda: (sum(map(len, self.texts())), *self.function_counts()), (0, 0, 0)),
        )

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {"evicted_scripts": Of(self.scripts, "evicted")}


def _memory_fields(
    eval_bytes: int, all_bytes: int, scripts_bytes: int, scripts: int, loaded: tuple[int, int, int]
) -> Fields:
    texts_bytes, libraries, functions = loaded
    return [
        ("used_memory_lua", eval_bytes),
        ("used_memory_vm_eval", eval_bytes),
        ("used_memory_lua_human", human(eval_bytes)),
        ("used_memory_scripts_eval", scripts_bytes),
        ("number_of_cached_scripts", scripts),
        ("number_of_functions", functions),
        ("number_of_libraries", libraries),
        ("used_memory_vm_functions", all_bytes - eval_bytes),
        ("used_memory_vm_total", all_bytes),
        ("used_memory_vm_total_human", human(all_bytes)),
        ("used_memory_functions", texts_bytes),
        ("used_memory_scripts", scripts_bytes + texts_bytes),
        ("used_memory_scripts_human", human(scripts_bytes + texts_bytes)),
    ]


def _texts_of(payload: bytes) -> list[bytes]:
    """The library texts in a FUNCTION DUMP payload. Raises CommandError."""
    end = len(payload) - FOOTER_BYTES
    if (
        end < 0
        or dialect_of(int.from_bytes(payload[end : end + 2], "little")) is None
        or crc64(memoryview(payload)[:-8]) != int.from_bytes(payload[-8:], "little")
    ):
        raise CommandError(b"ERR DUMP payload version or checksum are wrong")
    reader, texts = Reader(payload[:end]), []
    while reader.pos < end:
        code = reader.read_byte()
        if code == OP_FUNCTION_PRE_RELEASE:
            raise CommandError(b"ERR Pre-GA function format not supported")
        if code != OP_FUNCTION:
            raise CommandError(b"ERR given type is not a function")
        try:
            texts.append(reader.read_string())
        except RdbError:
            raise CommandError(b"ERR failed loading the given functions payload") from None
    return texts


def _debugged_interpreter(stepping: DebugSession) -> Interpreter:
    return Interpreter(stepping, Commands(stepping.call), sha1hex, _knows_flags, stepping.hear)


def _knows_flags(flags: bytes) -> bool:
    return parse_flags(flags) is not None


def _text(name: bytes) -> str:
    return name.decode("utf-8", "backslashreplace")
