"""Scripts by the SHA-1 of their text: EVAL caches them, EVALSHA runs them again.

When there are too many scripts from EVAL, the least recently used are evicted. Scripts from SCRIPT LOAD stay
until SCRIPT FLUSH.
"""

from hashlib import sha1

from node.base.errors import CommandError
from node.scripting.interpreter import Interpreter
from node.scripting.script_flags import ScriptFlag, shebang

EVAL_SCRIPTS_MAX = 500
NOSCRIPT = b"NOSCRIPT No matching script. Please use EVAL."


def sha1hex(text: bytes) -> bytes:
    return sha1(text, usedforsecurity=False).hexdigest().encode()


class ScriptSource:
    """The text of a script or a library. What it does with PUBLISH and INFO is None until someone asks."""

    __slots__ = ("info_sections", "may_call_info", "may_use_count", "names_publish", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.names_publish: bool | None = None
        self.may_use_count: bool | None = None
        self.info_sections: tuple[bytes, ...] | None = None
        self.may_call_info: bool | None = None


class Script(ScriptSource):
    __slots__ = ("copies", "flags", "interpreter", "is_confined", "is_kept", "is_shared", "name")

    def __init__(self, name: bytes, text: bytes, flags: ScriptFlag | None) -> None:
        super().__init__(text)
        self.name = name
        self.flags = flags
        self.is_kept = False
        self.is_shared = False  # the cluster's other nodes have it too
        self.interpreter: Interpreter | None = None  # in which it is compiled
        self.is_confined: bool | None = None  # to its declared keys; None until a worker thread asks
        self.copies: set[Interpreter] = set()  # those of the worker threads in which it is compiled too


class ScriptCache:
    """Caches scripts by their SHA-1."""

    __slots__ = ("_passing", "by_name", "by_text", "evicted", "last", "text_bytes")

    def __init__(self) -> None:
        self.by_name: dict[bytes, Script] = {}
        self.by_text: dict[bytes, Script] = {}  # saves EVAL from computing the SHA-1
        self.last: Script | None = None  # the script that ran last
        self._passing: dict[bytes, None] = {}  # names of evictable scripts, oldest first
        self.evicted = 0
        self.text_bytes = 0

    def __len__(self) -> int:
        return len(self.by_name)

    def of_text(self, text: bytes, interpreter: Interpreter, keep: bool = False) -> Script:
        """The script, compiled in `interpreter`. Raises CommandError, ScriptMemoryError."""
        script = self.by_text.get(text)
        if script is None:
            flags, body = shebang(text)
            script = Script(sha1hex(text), text, flags)
            self._compile(script, body, interpreter)
            self._add(script)
        elif script.interpreter is not interpreter:
            self._compile(script, shebang(text)[1], interpreter)
        if keep:
            self._keep(script)
        return script

    def adopt(self, text: bytes, keep: bool) -> None:
        """Adds a script that another node has compiled. Raises CommandError."""
        script = self.by_text.get(text)
        if script is None:
            self._add(script := Script(sha1hex(text), text, shebang(text)[0]))
        else:
            self.used(script)
        script.is_shared = True
        if keep:
            self._keep(script)

    def _keep(self, script: Script) -> None:
        script.is_kept = True
        self._passing.pop(script.name, None)

    def of_name(self, name: bytes, interpreter: Interpreter) -> Script:
        """Returns the script with this SHA-1, compiled for the interpreter.

        Raises CommandError, ScriptMemoryError.
        """
        script = self.by_name.get(name) or self.by_name.get(name.lower())
        if script is None:
            raise CommandError(NOSCRIPT)
        if script.interpreter is not interpreter:
            self._compile(script, shebang(script.text)[1], interpreter)
        return script

    def _compile(self, script: Script, body: bytes, interpreter: Interpreter) -> None:
        _compile(script, body, interpreter)
        script.interpreter = interpreter

    def copy_to(self, script: Script, interpreter: Interpreter) -> None:
        """Compiles a script in another interpreter too. Raises CommandError, ScriptMemoryError."""
        _compile(script, shebang(script.text)[1], interpreter)
        script.copies = {interpreter, *(each for each in script.copies if not each.broken)}

    def _add(self, script: Script) -> None:
        while len(self._passing) >= EVAL_SCRIPTS_MAX:
            oldest = next(iter(self._passing))
            self._remove(self.by_name[oldest])
            if not self.evicted % (EVAL_SCRIPTS_MAX // 2):  # other nodes may evict what is in use here
                for name in self._passing:
                    self.by_name[name].is_shared = False
            self.evicted += 1
        self.by_name[script.name] = script
        self.by_text[script.text] = script
        self._passing[script.name] = None
        self.last = None
        self.text_bytes += len(script.text)

    def _remove(self, script: Script) -> None:
        del self.by_name[script.name]
        del self.by_text[script.text]
        self._passing.pop(script.name, None)
        self.text_bytes -= len(script.text)
        for interpreter in (script.interpreter, *script.copies):
            if interpreter is not None and not interpreter.broken:
                interpreter.forget(script.name)

    def used(self, script: Script) -> None:
        """Marks the script as the most recently used, and so the last to be evicted."""
        if script is self.last:
            return
        self.last = script
        if not script.is_kept and script.name in self._passing:
            del self._passing[script.name]
            self._passing[script.name] = None

    def clear(self) -> None:
        self.by_name.clear()
        self.by_text.clear()
        self.last = None
        self._passing.clear()
        self.text_bytes = 0


def _compile(script: Script, body: bytes, interpreter: Interpreter) -> None:
    wrong = interpreter.compile(script.name, body)
    if wrong is not None:
        raise CommandError(b"ERR Error compiling script (new function): " + wrong)
