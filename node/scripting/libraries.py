"""Function libraries: loading, listing, dumping, and replacing them atomically.

A library is its text; running the text registers its functions. Function names are case-insensitive and
unique across all libraries. Each loaded text has its own number in the interpreter, so that a replacement can
be tried while the old version is still loaded.

As in Redis, a new library sees no globals but `redis` while it loads. Libraries from a data set (`known`) may
have been accepted by a version that exposed all globals. They keep working; `Library.hidden_global` marks
them.

Source: https://redis.io/docs/interact/programmability/functions-intro/
"""

from collections.abc import Container, Iterable
from itertools import count

from node.base.errors import CommandError
from node.scripting.interpreter import Interpreter
from node.scripting.script_flags import ScriptFlag, library_header, parse_flags
from node.scripting.scripts import ScriptSource


class LibraryFunction:
    __slots__ = ("description", "flags", "library", "name")

    def __init__(self, library: Library, name: bytes, flags: ScriptFlag, description: bytes | None) -> None:
        self.library = library
        self.name = name
        self.flags = flags
        self.description = description


class Library(ScriptSource):
    """A loaded function library.

    `number` identifies the library in the interpreter. `hidden_global` is a global that it used while loading
    but should not have, or empty.
    """

    __slots__ = ("functions", "hidden_global", "name", "number")

    def __init__(self, name: bytes, text: bytes, number: int) -> None:
        super().__init__(text)
        self.name = name
        self.number = number
        self.hidden_global = b""
        self.functions: dict[bytes, LibraryFunction] = {}


class FunctionLibraries:
    """A node's libraries, loaded in `interpreter`."""

    def __init__(self, interpreter: Interpreter) -> None:
        self.interpreter = interpreter
        self._numbers = count(1)
        self.by_name: dict[bytes, Library] = {}
        self.functions: dict[bytes, LibraryFunction] = {}  # by name in lower case

    def load(self, text: bytes, replace: bool, *, known: bool = False) -> Library:
        """Loads a library. Raises CommandError, ScriptMemoryError."""
        return self.join([text], replace, known=known)[0]

    def join(
        self, texts: Iterable[bytes], replace: bool, *, alone: bool = False, known: bool = False
    ) -> list[Library]:
        """Loads all of these libraries or none, and returns them; with `alone`, they replace all others.

        Raises CommandError, ScriptMemoryError.
        """
        fresh: dict[bytes, Library] = {}
        run: list[Library] = []
        try:
            for text in texts:
                name, body = library_header(text)
                if not replace and (name in fresh or (not alone and name in self.by_name)):
                    raise CommandError(b"ERR Library '%b' already exists" % name)
                run.append(self._run(name, text, body, known))
                fresh[name] = run[-1]
            replaced = {
                id(library): library
                for library in (self.by_name.values() if alone else map(self.by_name.get, fresh))
                if library is not None
            }
            functions = self._new_functions(fresh.values(), replaced)
        except BaseException:
            for library in run:
                self.interpreter.drop_library(library.number)
            raise
        for library in replaced.values():
            self._forget(library)
        for library in run:
            if fresh[library.name] is not library:  # a later text has the same library name
                self.interpreter.drop_library(library.number)
        if alone:
            self.by_name.clear()
        self.by_name.update(fresh)
        self.functions.update(functions)
        return list(fresh.values())

    def _new_functions(
        self, libraries: Iterable[Library], replaced: Container[int]
    ) -> dict[bytes, LibraryFunction]:
        """The functions of new libraries, by lower-case name. Raises CommandError if a name is already used
        by one of them, or by a library that is not being `replaced`.
        """
        functions: dict[bytes, LibraryFunction] = {}
        for library in libraries:
            for name, function in library.functions.items():
                there = self.functions.get(name.lower())
                if functions.setdefault(name.lower(), function) is not function or (
                    there is not None and id(there.library) not in replaced
                ):
                    raise CommandError(b"ERR Function %b already exists" % name)
        return functions

    def _forget(self, library: Library) -> None:
        for name in library.functions:
            del self.functions[name.lower()]
        self.interpreter.drop_library(library.number)

    def _run(self, name: bytes, text: bytes, body: bytes, known: bool) -> Library:
        library = Library(name, text, next(self._numbers))
        loaded, detail = self.interpreter.load_library(library.number, body, known=known)
        if loaded is None:
            raise CommandError(b"ERR " + detail)
        library.hidden_global = detail
        for at in range(0, len(loaded), 3):
            function_name, flag_names, described = loaded[at : at + 3]
            flags = parse_flags(flag_names)
            assert flags is not None, "register_function has looked"
            description = described[1:] if described[:1] == b"+" else None
            library.functions[function_name] = LibraryFunction(library, function_name, flags, description)
        if not library.functions:
            self.interpreter.drop_library(library.number)
            raise CommandError(b"ERR No functions registered")
        return library

    def delete(self, name: bytes) -> None:
        """Deletes a library. Raises CommandError."""
        library = self.by_name.pop(name, None)
        if library is None:
            raise CommandError(b"ERR Library not found")
        self._forget(library)

    def texts(self) -> list[bytes]:
        return [library.text for library in self.by_name.values()]

    def move_to(self, interpreter: Interpreter) -> None:
        """Reloads all libraries in a new interpreter, when the old one can no longer be used."""
        texts = self.texts()
        self.interpreter = interpreter
        self.by_name, self.functions = {}, {}
        self.join(texts, replace=True, known=True)
