"""FT.EXPLAIN: a query's tree as indented text."""

from collections.abc import Iterable, Iterator

from node.base.errors import CommandError
from node.base.steps import Steps
from node.config.config import Config
from node.search.arguments import Arguments
from node.search.index.languages import stemmer_of
from node.search.index.schema import Schema
from node.search.query import tree
from node.search.query.options import QueryOptions
from node.search.query.parser import parse_query

BYTES_MAX = 16 << 20
_LINES_PER_STEP = 64


def explain(schema: Schema, config: Config, argv: list[bytes]) -> Steps[bytes]:
    """Returns the text of FT.EXPLAIN. Raises CommandError."""
    options, args = QueryOptions(config), Arguments(argv, 3)
    while args:
        # Clients send the arguments of FT.SEARCH, most of which do not bear on the tree.
        options.take(args.keyword(), args)
    node = parse_query(argv[2], schema, options)
    text = bytearray()
    for count, line in enumerate(_Explainer(schema, options).lines(node), 1):
        text += line + b"\n"
        if len(text) > BYTES_MAX:
            raise CommandError(b"Explanation is too long: the limit is %d bytes" % BYTES_MAX)
        if count % _LINES_PER_STEP == 0:
            yield
    return bytes(text)


class _Explainer:
    def __init__(self, schema: Schema, options: QueryOptions) -> None:
        self._schema, self._options = schema, options

    def lines(self, node: tree.QueryNode) -> Iterator[bytes]:
        head, inside = self._parts(node)
        if inside is None:
            yield head + _attributes(node)
        else:
            yield head + b"{"
            yield from (b"  " + line for line in inside)
            yield b"}" + _attributes(node)

    def _parts(self, node: tree.QueryNode) -> tuple[bytes, Iterable[bytes] | None]:
        """The first line, and those that follow it in braces."""
        match node:
            case tree.And(children) | tree.Or(children):
                head = b"INTERSECT " if isinstance(node, tree.And) else b"UNION "
                return head, (line for child in children for line in self.lines(child))
            case tree.Not(child):
                return b"NOT", self.lines(child)
            case tree.Optional(child):
                return b"OPTIONAL", self.lines(child)
            case tree.Nearest(among):
                return b"VECTOR ", self.lines(among)
            case tree.Tags(field, values):
                return b"TAG:@%b " % field.name, map(_tag, values)
            case tree.Word(text, fields, False) if not self._options.is_verbatim:
                label = _label(fields)
                return label + b"UNION ", (label + form for form in self._forms(text))
        return leaf_text(node), None

    def _forms(self, word: bytes) -> Iterator[bytes]:
        yield word
        yield b"+%b(expanded)" % stemmer_of(self._options.language or self._schema.language)(word)
        yield from (b"~%b(expanded)" % group for group in self._schema.synonyms.get(word, ()))


def _label(fields: frozenset[bytes] | None) -> bytes:
    return b"" if fields is None else b"@%b:" % b"|".join(sorted(fields))


def _tag(value: bytes | tree.Pattern) -> bytes:
    return (value or b'""') if isinstance(value, bytes) else leaf_text(value)


def leaf_text(node: tree.QueryNode) -> bytes:
    match node:
        case tree.Word(text, fields):
            return _label(fields) + (text or b'""')
        case tree.Pattern(prefix, glob, fields):
            return _label(fields) + (b"PREFIX{%b}" if glob == prefix + b"*" else b"WILDCARD{%b}") % glob
        case tree.Fuzzy(text, distance, fields):
            return _label(fields) + b"FUZZY{%b}" % text.center(len(text) + 2 * distance, b"%")
        case tree.NumericRange(field, low, high, excludes_low, excludes_high):
            above, below = b"<" if excludes_low else b"<=", b"<" if excludes_high else b"<="
            return b"NUMERIC {%f %b @%b %b %f}" % (low, above, field.name, below, high)
        case tree.Circle(field, longitude, latitude, radius_m):
            return b"GEO %b:{%f,%f --> %f m}" % (field.name, longitude, latitude, radius_m)
        case tree.Shape(field, relation):
            return b"GEOSHAPE{@%b %b}" % (field.name, relation)
        case tree.Missing(field):
            return b"ISMISSING{%b}" % field.name
        case tree.VectorRange(field, _, radius):
            return b"VECTOR {within %g in @%b}" % (radius, field.name)
    return b"<WILDCARD>" if isinstance(node, tree.Everything) else b"<empty>"


def _attributes(node: tree.QueryNode) -> bytes:
    if isinstance(node, tree.Nearest):
        return b" => {K=%d nearest in @%b AS `%b`}" % (node.count, node.field.name, node.distance_name)
    shown = [b"$weight: %g;" % node.weight] if node.weight != 1 else []
    if isinstance(node, tree.And) and node.slop is not None:
        shown.append(b"$slop: %d;" % node.slop)
    if isinstance(node, tree.And) and node.in_order is not None:
        shown.append(b"$inorder: true;" if node.in_order else b"$inorder: false;")
    return b" => { %b }" % b" ".join(shown) if shown else b""
