from collections.abc import Callable, Sequence

from node.search.index.documents import View
from node.search.index.hits import Hits
from node.search.index.numbers import Numbers
from node.search.index.terms import Terms

class Matches:
    estimate: float
    work: float
    check_work: float
    def read(self, low: int, high: int, among: Hits | None) -> Hits: ...

class Everything(Matches):
    def __init__(self, view: View) -> None: ...

class Listed(Matches):
    def __init__(self, hits: Hits, has_scores: bool = False) -> None: ...

class Term(Matches):
    def __init__(self, terms: Terms, view: View, name: bytes, weights: bytes | None) -> None: ...

class Between(Matches):
    def __init__(self, numbers: Numbers, view: View, least: float, most: float, estimate: float) -> None: ...

class Scored(Matches):
    def __init__(self, child: Matches, function: Callable[..., Hits], *arguments: object) -> None: ...

class Complement(Matches):
    def __init__(self, view: View, child: Matches, is_optional: bool = False) -> None: ...

class Phrase(Matches):
    def __init__(self, child: Matches, words: list[list[Term]], slop: float, in_order: bool) -> None: ...

def union_of(children: Sequence[Matches], takes_highest: bool = False) -> Matches: ...
def intersection_of(children: list[Matches]) -> Matches: ...
