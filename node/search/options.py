"""Reading the arguments of FT commands, and the options that all queries share."""

from __future__ import annotations

import math

from node.base.errors import CommandError
from node.base.integers import INT64_MAX, parse_integer
from node.config import table as directives
from node.config.config import Config
from node.search.languages import language_named

SCORERS = (
    b"BM25STD", b"BM25STD.NORM", b"BM25STD.TANH", b"BM25", b"TFIDF", b"TFIDF.DOCNORM", b"DISMAX", b"DOCSCORE",
)  # fmt: skip
SHOWN_BYTES = 128


def shown(text: bytes) -> bytes:
    """A client's text, cut short for an error message."""
    return text[:SHOWN_BYTES]


def parse_number(text: bytes) -> float | None:
    """Infinities are numbers, and NaN is not."""
    try:
        number = float(text)
    except ValueError:
        return None
    return None if math.isnan(number) or b"_" in text else number


class Arguments:
    """A cursor in a request. The methods raise CommandError, which names the option `of`."""

    __slots__ = ("argv", "at")

    def __init__(self, argv: list[bytes], at: int) -> None:
        self.argv, self.at = argv, at

    def __bool__(self) -> bool:
        return self.at < len(self.argv)

    def keyword(self) -> bytes:
        """The next argument, which must exist, in upper case."""
        self.at += 1
        return self.argv[self.at - 1].upper()

    def skips(self, keyword: bytes) -> bool:
        """Takes the next argument if it is this keyword."""
        is_next = self.at < len(self.argv) and self.argv[self.at].upper() == keyword
        self.at += is_next
        return is_next

    def text(self, of: bytes) -> bytes:
        if self.at == len(self.argv):
            raise CommandError(b"Bad arguments for %b: Expected an argument, but none provided" % of)
        self.at += 1
        return self.argv[self.at - 1]

    def integer(self, of: bytes, low: int = 0, high: int = INT64_MAX) -> int:
        value = parse_integer(self.text(of))
        if value is None:
            raise CommandError(b"Bad arguments for %b: Could not convert argument to expected type" % of)
        if not low <= value <= high:
            raise CommandError(b"Bad arguments for %b: Value is outside acceptable bounds" % of)
        return value

    def number(self, of: bytes) -> float:
        value = parse_number(self.text(of))
        if value is None:
            raise CommandError(b"Bad arguments for %b: Could not convert argument to expected type" % of)
        return value

    def counted(self, of: bytes) -> list[bytes]:
        """A count, and so many arguments."""
        count = self.integer(of)
        if self.at + count > len(self.argv):
            raise CommandError(b"Bad arguments for %b: Expected an argument, but none provided" % of)
        self.at += count
        return self.argv[self.at - count : self.at]

    def unknown(self) -> CommandError:
        """For the argument that was taken last."""
        return CommandError(
            b"Unknown argument `%b` at position %d for <main>" % (shown(self.argv[self.at - 1]), self.at - 3)
        )


class Options:
    """The class attributes are the defaults."""

    params: dict[bytes, bytes] = {}
    names_dialect = False
    is_verbatim = False
    has_stop_words = True
    language: str | None = None
    scorer = b"BM25STD"
    slop: int | None = None
    in_order = False
    in_fields: frozenset[bytes] | None = None
    in_keys: list[bytes] | None = None

    def __init__(self, config: Config) -> None:
        self.dialect: int = config[directives.SEARCH_DEFAULT_DIALECT]
        self.timeout_ms: int = config[directives.SEARCH_TIMEOUT]  # 0: none
        self.allows_partial: bool = config[directives.SEARCH_ON_TIMEOUT] == "return"

    def take(self, keyword: bytes, args: Arguments) -> bool:
        """Reads the option that starts with `keyword`; False if there is no such option."""
        match keyword:
            case b"DIALECT":
                self.dialect = parse_integer(args.text(keyword)) or 0
                self.names_dialect = True
                if not 1 <= self.dialect <= 4:
                    raise CommandError(b"DIALECT requires a non negative integer >=1 and <= 4")
            case b"PARAMS":
                self._take_params(args.counted(keyword))
            case b"VERBATIM":
                self.is_verbatim = True
            case b"NOSTOPWORDS":
                self.has_stop_words = False
            case b"LANGUAGE":
                self.language = language_named(args.text(keyword))
            case b"SCORER":
                name = args.text(keyword)
                self.scorer = name.upper()
                if self.scorer not in SCORERS:
                    raise CommandError(b"No such scorer %b" % shown(name))
            case b"SLOP":
                slop = args.integer(keyword, -1)
                self.slop = None if slop < 0 else slop
            case b"INORDER":
                self.in_order = True
            case b"INFIELDS":
                self.in_fields = frozenset(args.counted(keyword)) or None
            case b"INKEYS":
                self.in_keys = args.counted(keyword)
            case b"TIMEOUT":
                self.timeout_ms = args.integer(keyword)
            case b"SOMESHARDS" | b"ALLSHARDS":
                self.allows_partial = keyword == b"SOMESHARDS"
            case _:
                return False
        return True

    def _take_params(self, pairs: list[bytes]) -> None:
        if len(pairs) % 2:
            raise CommandError(b"Parameters must be specified in PARAM VALUE pairs")
        self.params = dict(zip(pairs[::2], pairs[1::2], strict=True))
        if 2 * len(self.params) < len(pairs):
            raise CommandError(b"Duplicate parameter")
