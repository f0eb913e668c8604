"""The indexed words that the text of a query stands for, and how many documents have them."""

from collections.abc import Iterator, Sequence

from node.base.errors import CommandError
from node.base.steps import Steps
from node.search.budget import Budget
from node.search.index import windows
from node.search.index.documents import View
from node.search.index.expansion import matching_terms, similar_terms
from node.search.index.index import ALL_FIELDS, PHONETIC_FIELDS, STEMMED_FIELDS, Index
from node.search.index.iterators import Matches, Term, union_of
from node.search.index.languages import stemmer_of
from node.search.index.phonetics import sound_of
from node.search.query import tree
from node.search.query.options import QueryOptions

Text = tree.Word | tree.Pattern | tree.Fuzzy

Group = tuple[Sequence[bytes], int, float, bytes]
"""Words that are scored as one; the kind of fields that count; their weight; their label in statistics."""


def groups_of(index: Index, options: QueryOptions, node: Text, budget: Budget) -> Steps[Iterator[Group]]:
    if isinstance(node, tree.Word):
        return _groups_of_word(index, options, node)
    if isinstance(node, tree.Pattern):
        terms = yield from matching_terms(index.words, node.prefix, node.glob, budget)
    else:
        terms = yield from similar_terms(index.words, node.text, node.distance, budget)
    return (([term], ALL_FIELDS, node.weight, b"=" + term) for term in terms)


def _groups_of_word(index: Index, options: QueryOptions, node: tree.Word) -> Iterator[Group]:
    """Yields the groups of terms that a word expands to.

    As in Redis, the weight of a word does not apply to its other forms.
    """
    schema = index.schema
    if node.is_phonetic and not any(
        field.is_phonetic and (node.fields is None or field.name in node.fields) for field in schema.fields
    ):
        raise CommandError(b"field does not support phonetics")
    yield [node.text], ALL_FIELDS, node.weight, b"=" + node.text
    if node.is_verbatim or options.is_verbatim:
        return
    stem = stemmer_of(options.language or schema.language)(node.text)
    if forms := index.stems.forms.get(stem):
        yield forms, STEMMED_FIELDS, 1, b"+" + stem
    if stem != node.text:
        yield [stem], STEMMED_FIELDS, 1, b"-" + stem
    if names := schema.synonyms.get(node.text):
        synonyms = {term for name in names for term in schema.synonym_groups[name]} - {node.text}
        yield sorted(synonyms), ALL_FIELDS, node.weight, b"~" + node.text
    sounds = index.sounds.words
    if sounds and node.is_phonetic is not False and (alike := sounds.get(code := sound_of(node.text))):
        yield list(alike), PHONETIC_FIELDS, 1, b"<" + code


def terms_of(index: Index, view: View, group: Group, fields: frozenset[bytes] | None = None) -> list[Term]:
    weights = index.weights(fields, group[1])
    return [Term(index.words, view, name, weights) for name in group[0]]


def document_frequency(index: Index, view: View, group: Group, matches: Matches | None = None) -> Steps[int]:
    """Counts the documents in the view's slots that have any of the words, whose union is `matches`."""
    matches, count = matches or union_of(terms_of(index, view, group)), 0
    if type(matches) is Term and view.sees_all_entries() and group[1] not in index.partial_kinds:
        return int(matches.estimate)
    for hits in windows.windows(view, matches):
        count += view.count_in_slots(hits)
        if matches.work > windows.STEP_WORK // 16:
            yield
    return count


def leaves_of(node: tree.QueryNode) -> Iterator[Text]:
    """Yields the text whose positions stand for a clause."""
    if isinstance(node, Text):
        yield node
    elif isinstance(node, tree.And | tree.Or):
        for child in node.children:
            yield from leaves_of(child)
