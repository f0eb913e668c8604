"""The options that all queries share."""

from typing import Any

from node.base.errors import CommandError
from node.config import table as directives
from node.config.config import Config
from node.search.arguments import Arguments, shown
from node.search.index.languages import language_named

SCORERS = (
    b"BM25STD", b"BM25STD.NORM", b"BM25STD.TANH", b"BM25", b"TFIDF", b"TFIDF.DOCNORM", b"DISMAX", b"DOCSCORE",
)  # fmt: skip
_DIALECTS = {b"1": 1, b"2": 2, b"3": 3, b"4": 4}


class QueryOptions:
    """The options that all queries share. The class attributes are the defaults."""

    params: dict[bytes, bytes] = {}
    names_dialect = False
    is_verbatim = False
    has_stop_words = True
    language: str | None = None
    slop: int | None = None
    in_order = False
    in_fields: frozenset[bytes] | None = None
    traces: list[Any] | None = None  # see `node.search.query.tracing`
    in_keys: list[bytes] | None = None

    def __init__(self, config: Config) -> None:
        values = config.values
        self.scorer: bytes = values[directives.SEARCH_DEFAULT_SCORER].upper().encode()
        self.affix_min: int = values[directives.SEARCH_MIN_PREFIX]
        self.dialect: int = values[directives.SEARCH_DEFAULT_DIALECT]
        self.timeout_ms: int = values[directives.SEARCH_TIMEOUT]  # 0: none
        self.allows_partial: bool = values[directives.SEARCH_ON_TIMEOUT] == "return"

    def take(self, keyword: bytes, args: Arguments) -> bool:
        """Reads the option that starts with `keyword`; False if there is no such option."""
        match keyword:
            case b"DIALECT":
                self.dialect = _DIALECTS.get(args.text(keyword), 0)
                self.names_dialect = True
                if not self.dialect:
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
            case b"FORMAT":
                if args.text(keyword).upper() != b"STRING":
                    raise CommandError(b"Only FORMAT STRING is supported")
            case b"SOMESHARDS" | b"ALLSHARDS":
                self.allows_partial = keyword == b"SOMESHARDS"
            case b"CONSISTENT" | b"INCONSISTENT":
                pass  # Valkey's; here the shards always agree on the definition
            case _:
                return False
        return True

    def _take_params(self, pairs: list[bytes]) -> None:
        if len(pairs) % 2:
            raise CommandError(b"Parameters must be specified in PARAM VALUE pairs")
        self.params = {pairs[at]: pairs[at + 1] for at in range(0, len(pairs), 2)}
        if 2 * len(self.params) < len(pairs):
            raise CommandError(b"Duplicate parameter")
