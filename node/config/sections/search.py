"""Search."""

from node.config.declare import choice, integer, memory, yes_no
from node.config.kinds import LONG_MAX

VSET_FORCE_SINGLE_THREADED_EXECUTION = yes_no(
    "vset-force-single-threaded-execution", False, "Run long VSIM searches in the main thread."
)
SEARCH_DEFAULT_DIALECT = integer(
    "search-default-dialect", 1, "Dialect of a query that names none.", low=1, high=4
)
SEARCH_DEFAULT_SCORER = choice(
    "search-default-scorer",
    ("bm25std", "bm25std.norm", "bm25std.tanh", "bm25", "tfidf", "tfidf.docnorm", "dismax", "docscore"),
    "bm25std",
    "Scorer of a query that names none.",
)
SEARCH_MIN_PREFIX = integer("search-min-prefix", 2, "Shortest prefix, suffix or infix that matches.", low=1)
SEARCH_TIMEOUT = integer("search-timeout", 10000, "Milliseconds that a query may take; 0 for no limit.")
SEARCH_ON_TIMEOUT = choice(
    "search-on-timeout",
    ("fail", "return"),
    "fail",
    "Whether a late or missing shard fails a query or is left out.",
)
SEARCH_MAX_SEARCH_RESULTS = integer(
    "search-max-search-results", 1000000, "Highest offset plus count in the LIMIT of FT.SEARCH.", high=1 << 31
)
SEARCH_MAX_AGGREGATE_RESULTS = integer(
    "search-max-aggregate-results",
    1 << 31,
    "Highest count in a LIMIT of FT.AGGREGATE; the default means no limit.",
    high=1 << 31,
)
SEARCH_CURSOR_MAX_IDLE = integer(
    "search-cursor-max-idle",
    300000,
    "Most milliseconds that an unread cursor stays open.",
    low=1,
    high=LONG_MAX,
)
SEARCH_INDEX_CURSOR_LIMIT = integer(
    "search-index-cursor-limit", 1024, "Most open cursors of one index on a node.", high=LONG_MAX
)
SEARCH_MAX_QUERY_MEMORY = memory(
    "search-max-query-memory", 0, "Bytes that a query may hold; 0 for a quarter of maxmemory, 32 to 256 MB."
)

FT_CONFIG_NAMES = {
    b"DEFAULT_DIALECT": b"search-default-dialect",
    b"DEFAULT_SCORER": b"search-default-scorer",
    b"MINPREFIX": b"search-min-prefix",
    b"TIMEOUT": b"search-timeout",
    b"ON_TIMEOUT": b"search-on-timeout",
    b"MAXSEARCHRESULTS": b"search-max-search-results",
    b"MAXAGGREGATERESULTS": b"search-max-aggregate-results",
    b"CURSOR_MAX_IDLE": b"search-cursor-max-idle",
    b"INDEX_CURSOR_LIMIT": b"search-index-cursor-limit",
    b"MAXEXPANSIONS": b"search-max-prefix-expansions",
    b"MAXPREFIXEXPANSIONS": b"search-max-prefix-expansions",
}
"""The directives of search, by their names in FT.CONFIG."""
