"""A brute-force model of a search index, with random documents and queries. It shares no server code.

A query is its text and a function that gives its matches among all documents, with their BM25STD scores.
"""

import json
import math
import operator
import random
import re
import struct
from collections.abc import Callable
from fnmatch import fnmatchcase
from functools import cache
from itertools import pairwise, product
from typing import Any, NamedTuple

Document = dict[str, Any]
Documents = dict[str, Document]
Scores = dict[str, float]

FIELDS = {
    "title": "TEXT WEIGHT 2 SORTABLE",
    "body": "TEXT INDEXMISSING",
    "tags": "TAG INDEXMISSING",
    "code": "TAG CASESENSITIVE INDEXEMPTY",
    "n": "NUMERIC SORTABLE INDEXMISSING",
    "m": "NUMERIC",
    "at": "GEO",
    "area": "GEOSHAPE FLAT",
    "flat": "VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2",
    "graph": "VECTOR HNSW 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2",
}
WEIGHTS = {"title": 2, "body": 1}
STEMS = {"boils": "boil", "boiling": "boil", "pots": "pot", "runs": "run", "running": "run"}
WORDS = [*STEMS, "boil", "pot", "red", "rod", "teapot", "tea", "öl", "x_1", "42", "green"]
STOP_WORDS = ["the", "of"]
TAGS = ["red", "Red", "reddish", "out door", "a-1", "x@y.z", "Öl", "the", "a|b}"]
PLACES = [(13.4, 52.5), (13.5, 52.4), (2.35, 48.86), (179.9, 0.0), (-179.9, 0.1), (-70.0, -33.0)]
COMPARISONS = {
    "<": operator.lt,
    "<=": operator.le,
    "==": operator.eq,
    "!=": operator.ne,
    ">=": operator.ge,
    ">": operator.gt,
}


def definition(name: str, prefix: str, is_json: bool) -> list[str]:
    fields = [
        f"$.{field} AS {field} {kind}" if is_json else f"{field} {kind}" for field, kind in FIELDS.items()
    ]
    kind = "JSON" if is_json else "HASH"
    return ["FT.CREATE", name, "ON", kind, "PREFIX", "1", prefix, "SCHEMA", *" ".join(fields).split()]


# Documents


def random_value(rng: random.Random, field: str) -> Any:
    if field in WEIGHTS:
        words = rng.choices([*WORDS, *STOP_WORDS], k=rng.randint(1, 3 if field == "title" else 9))
        return rng.choice([" ", ", ", "-"]).join(rng.choice([word, word, word.upper()]) for word in words)
    if field == "tags":
        return rng.sample(TAGS, rng.randint(1, 3))
    if field == "code":
        return rng.choice([*TAGS, ""])
    if field in ("n", "m"):
        return rng.randint(-8, 8) / 2
    if field == "at":
        return rng.choice(PLACES)
    if field == "area":
        return (*sorted(rng.sample(range(6), 2)), *sorted(rng.sample(range(6), 2)))
    return [rng.randint(-40, 40) for _ in range(3)]  # their distances are exact in floats


def random_document(rng: random.Random) -> Document:
    return {field: random_value(rng, field) for field in FIELDS if field == "title" or rng.random() < 0.8}


def stored(field: str, value: Any, is_json: bool) -> Any:
    """As a hash's value, or as what JSON encodes."""
    if field == "at":
        return "{},{}".format(*value)
    if field == "area":
        return "POLYGON(({0} {2},{1} {2},{1} {3},{0} {3},{0} {2}))".format(*value)
    if is_json:
        return value
    if field == "tags":
        return " , ".join(value)
    return struct.pack("<3f", *value) if field in ("flat", "graph") else str(value)


def write(key: str, document: Document, is_json: bool) -> list[Any]:
    """The command that sets these fields."""
    values = {field: stored(field, value, is_json) for field, value in document.items()}
    if is_json:
        return ["JSON.MERGE", key, "$", json.dumps(values)]
    return ["HSET", key, *(each for pair in values.items() for each in pair)]


@cache
def words_of(text: str) -> list[str]:
    return [word for word in re.findall(r"\w+", text.lower()) if word not in STOP_WORDS]


def tags_of(document: Document, field: str) -> list[str]:
    if field == "tags":
        return [tag.lower() for tag in document.get(field, [])]
    return [document[field]] if field in document else []


def distance(one: list[int], other: list[int]) -> int:
    return sum((a - b) ** 2 for a, b in zip(one, other, strict=True))


def kilometres(one: tuple[float, float], other: tuple[float, float]) -> float:
    x1, y1, x2, y2 = map(math.radians, (*one, *other))
    half_chord = math.sin((y2 - y1) / 2) ** 2 + math.cos(y1) * math.cos(y2) * math.sin((x2 - x1) / 2) ** 2
    return 2 * 6372.8 * math.asin(math.sqrt(half_chord))


@cache
def edits(one: str, other: str) -> int:
    if not one or not other:
        return len(one + other)
    replaced = edits(one[1:], other[1:]) + (one[0] != other[0])
    return min(replaced, edits(one[1:], other) + 1, edits(one, other[1:]) + 1)


def forms_of(word: str) -> list[str]:
    return [other for other in WORDS if STEMS.get(other, other) == STEMS.get(word, word)]


# Scores


def frequency(document: Document, words: list[str] | None, fields: list[str], weighs: bool = True) -> int:
    """None: of all words."""
    total = 0
    for field in fields:
        found = words_of(document.get(field, ""))
        total += (WEIGHTS[field] if weighs else 1) * (
            len(found) if words is None else sum(map(found.count, words))
        )
    return total


def bm25(documents: Documents, words: list[str], fields: list[str], weighs: bool = True) -> Scores:
    """The words count as one term. As in Redis, `fields` only select, and all fields count."""
    every = list(WEIGHTS)
    lengths = {key: frequency(document, None, every) for key, document in documents.items()}
    having = sum(frequency(document, words, every) > 0 for document in documents.values())
    rarity = math.log(1 + (len(documents) - having + 0.5) / (having + 0.5))
    mean = sum(lengths.values()) / max(1, len(documents))
    return {
        key: rarity * count * 2.2 / (count + 1.2 * (0.25 + 0.75 * lengths[key] / mean))
        for key, document in documents.items()
        if frequency(document, words, fields) and (count := frequency(document, words, every, weighs))
    }


def wildcard(documents: Documents) -> Scores:
    """As a word with a rarity of 1 that each document has once."""
    lengths = {key: frequency(document, None, list(WEIGHTS)) for key, document in documents.items()}
    mean = sum(lengths.values()) / max(1, len(documents))
    return {key: 2.2 / (1 + 1.2 * (0.25 + 0.75 * length / mean)) for key, length in lengths.items()}


def stemmed(documents: Documents, word: str, fields: list[str]) -> Scores:
    """Redis has three terms for a word, and the weights of fields apply only to the first."""
    inflected = [form for form in forms_of(word) if form in STEMS]
    terms = [([word], fields, True), (inflected, fields, False), ([STEMS.get(word, "")], fields, False)]
    return any_of([bm25(documents, *term) for term in terms])


def any_of(parts: list[Scores]) -> Scores:
    return {key: sum(part.get(key, 0) for part in parts) for each in parts for key in each}


def all_of(parts: list[Scores]) -> Scores:
    return {key: score for key, score in any_of(parts).items() if all(key in part for part in parts)}


# Queries


class Query(NamedTuple):
    text: str
    matches: Callable[[Documents], Scores]


def where(text: str, holds: Callable[[Document], Any]) -> Query:
    return Query(text, lambda documents: {key: 0 for key, each in documents.items() if holds(each)})


class Queries:
    """Makes one random query."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.params: list[str | bytes] = []

    def parameter(self, value: str | bytes) -> str:
        name = f"p{len(self.params)}"
        self.params += [name, value]
        return f"${name}"

    def query(self, depth: int) -> Query:
        rng = self.rng
        if depth == 0:
            return rng.choice([self.word, self.other])()
        parts = [self.query(rng.randrange(depth)) for _ in range(rng.randint(2, 3))]
        texts, (text, matches) = [f"({part.text})" for part in parts], parts[0]
        return rng.choice([
            Query(" ".join(texts[:2]), lambda docs: all_of([part.matches(docs) for part in parts[:2]])),
            Query(" ".join(texts), lambda docs: all_of([part.matches(docs) for part in parts])),
            Query("|".join(texts), lambda docs: any_of([part.matches(docs) for part in parts])),
            Query(f"-({text})", lambda docs: dict.fromkeys(docs.keys() - matches(docs).keys(), 0)),
            Query(f"~({text})", lambda docs: dict.fromkeys(docs, 0) | matches(docs)),
            Query(f"({text}) the", matches),
        ])  # fmt: skip

    def fields(self) -> tuple[str, list[str]]:
        both = list(WEIGHTS)
        return self.rng.choice(
            [("", both), ("@title:", ["title"]), ("@body:", ["body"]), ("@body|title:", both)]
        )

    def word(self) -> Query:
        (label, fields), word = self.fields(), self.rng.choice(WORDS)
        if self.rng.random() < 0.3:
            return Query(f'{label}"{word}"', lambda docs: bm25(docs, [word], fields))
        text = self.rng.choice([word, word.upper(), self.parameter(word)])
        return Query(label + text, lambda docs: stemmed(docs, word, fields))

    def other(self) -> Query:
        kinds = [
            self.pattern,
            self.phrase,
            self.tags,
            self.numbers,
            self.circle,
            self.shape,
            self.vector_range,
        ]
        field = self.rng.choice(["body", "tags", "n"])
        missing = where(f"ismissing(@{field})", lambda document: field not in document)
        return self.rng.choice([*kinds, lambda: missing, lambda: Query("*", wildcard)])()

    def pattern(self) -> Query:
        (label, fields), word = self.fields(), self.rng.choice(WORDS)
        glob = self.rng.choice(
            [f"{word[:2]}*", f"*{word[-2:]}", f"*{word[-3:][:2]}*", f"w'*{word[1]}*'", "w'r?d'"]
        )
        text, words = glob, [each for each in WORDS if fnmatchcase(each, glob.removeprefix("w'").rstrip("'"))]
        if marks := self.rng.choice(["", "", "%", "%%"]):
            text, words = marks + word + marks, [each for each in WORDS if edits(word, each) <= len(marks)]
        return Query(label + text, lambda docs: any_of([bm25(docs, [each], fields) for each in words]))

    def phrase(self) -> Query:
        (label, fields), words = self.fields(), self.rng.sample(WORDS, self.rng.choice([2, 2, 3]))
        if is_exact := self.rng.random() < 0.5:
            text, slop, in_order, forms = (
                '"{}"'.format(" of ".join(words)),
                0,
                True,
                [[word] for word in words],
            )
        else:
            words = list({STEMS.get(word, word): word for word in words}.values())
            slop, in_order, forms = self.rng.randrange(4), self.rng.random() < 0.5, list(map(forms_of, words))
            text = f"({' '.join(words)})=>{{$slop: {slop}; $inorder: {str(in_order).lower()}}}"

        def is_in(found: list[str]) -> bool:
            places = product(*([at for at, word in enumerate(found) if word in each] for each in forms))
            near = (each for each in places if max(each) - min(each) < slop + len(each))
            return any(not in_order or all(a < b for a, b in pairwise(each)) for each in near)

        def matches(docs: Documents) -> Scores:
            placed = where(text, lambda doc: any(is_in(words_of(doc.get(field, ""))) for field in fields))
            scores = [
                bm25(docs, [word], fields) if is_exact else stemmed(docs, word, fields) for word in words
            ]
            return all_of([placed.matches(docs), *scores])

        return Query(label + text, matches)

    def tags(self) -> Query:
        field = self.rng.choice(["tags", "code"])
        texts, globs = [], []
        for tag in self.rng.sample([*TAGS, "re*", "*ed*", *[""] * (field == "code")], self.rng.randint(1, 3)):
            spellings = [f'"{tag}"', self.parameter(tag), re.sub(r"[ -/:-@{-~]", r"\\\g<0>", tag) or '""']
            texts.append(tag if "*" in tag else self.rng.choice(spellings))
            globs.append(tag.lower() if field == "tags" else tag)
        return where(
            f"@{field}:{{{' | '.join(texts)}}}",
            lambda document: any(
                fnmatchcase(tag, glob) for tag in tags_of(document, field) for glob in globs
            ),
        )

    def numbers(self) -> Query:
        rng = self.rng
        field, low, high = (
            rng.choice("nm"),
            rng.randint(-9, 4) / 2,
            rng.choice([rng.randint(-4, 9) / 2, math.inf]),
        )
        if rng.random() < 0.3:
            sign = rng.choice(list(COMPARISONS))
            return where(f"@{field}{sign}{low}", lambda doc: COMPARISONS[sign](doc.get(field, math.nan), low))
        (left, above), (right, below) = rng.choices([("", operator.le), ("(", operator.lt)], k=2)
        return where(
            f"@{field}:[{left}{low} {right}{self.parameter(str(high))}]",
            lambda document: (
                field in document and above(low, document[field]) and below(document[field], high)
            ),
        )

    def circle(self) -> Query:
        centre, radius = self.rng.choice(PLACES), self.rng.choice([1, 50, 1000, 15000])
        return where(
            f"@at:[{centre[0]} {centre[1]} {radius} km]",
            lambda document: "at" in document and kilometres(centre, document["at"]) <= radius,
        )

    def shape(self) -> Query:
        def points(box: tuple[int, ...]) -> set[tuple[int, int]]:
            return set(product(range(box[0], box[1] + 1), range(box[2], box[3] + 1)))

        relations = {"WITHIN": set.issubset, "CONTAINS": set.issuperset, "INTERSECTS": set.intersection}
        name, holds = self.rng.choice([*relations.items(), ("DISJOINT", set.isdisjoint)])
        box = random_value(self.rng, "area")
        return where(
            f"@area:[{name} {self.parameter(stored('area', box, False))}]",
            lambda document: "area" in document and holds(points(document["area"]), points(box)),
        )

    def vector(self) -> tuple[list[int], str]:
        vector = random_value(self.rng, "flat")
        return vector, self.parameter(stored("flat", vector, False))

    def vector_range(self) -> Query:
        (vector, name), radius = self.vector(), self.rng.randrange(4000)
        return where(
            f"@flat:[VECTOR_RANGE {radius} {name}]",
            lambda document: "flat" in document and distance(vector, document["flat"]) <= radius,
        )
