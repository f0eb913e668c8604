"""Which keys an index covers, and the score and language of each."""

from node.search.arguments import parse_number
from node.search.expressions import parse_expression
from node.search.index.languages import language_numbers
from node.search.index.reading import Source
from node.search.index.schema import KEY, Schema


class IndexRules:
    """Decides which keys an index covers.

    No prefix starts with another. `decide` takes the values of `inputs`, and is not asked without any.
    """

    def __init__(self, schema: Schema) -> None:
        prefixes: list[bytes] = []
        for prefix in sorted(schema.prefixes):
            if not prefixes or not prefix.startswith(prefixes[-1]):
                prefixes.append(prefix)
        self.prefixes = tuple(prefixes)
        self.language = language_numbers()[schema.language]
        self._schema = schema
        self._filter = None if schema.filter is None else parse_expression(schema.filter, {})
        names = [] if self._filter is None else [KEY, *self._filter.names]
        self._names = [
            name for name in (*names, schema.score_field, schema.language_field) if name is not None
        ]
        identifiers = {field.name: field.identifier for field in schema.fields}
        self.inputs = [Source(identifiers.get(name, name), schema.is_json) for name in self._names]

    def decide(self, key: bytes, texts: list[bytes | None]) -> tuple[float, int] | None:
        """Returns a key's score and language; None if the filter rejects it.

        A score or language that is invalid counts as missing.
        """
        schema, values = self._schema, dict(zip(self._names, texts, strict=True))
        if self._filter is not None and not self._filter.holds(values | {KEY: key}):
            return None
        score = parse_number(values[schema.score_field] or b"") if schema.score_field is not None else None
        language = values[schema.language_field] if schema.language_field is not None else None
        number = language_numbers().get((language or b"").lower().decode("latin-1"), self.language)
        return schema.score if score is None else score, number
