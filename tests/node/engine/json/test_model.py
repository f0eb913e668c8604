"""Random paths and changes, against dicts and lists."""

import json
import random
from collections.abc import Callable
from copy import deepcopy
from typing import Any

import pytest

from json_model import Match, Route, is_number, random_path, random_place, random_value, text_of

REMOVED = object()


def _positions(document: Any, route: Route) -> list[int]:
    positions = []
    for place in route:
        positions.append(place if isinstance(place, int) else list(document).index(place))
        document = document[place]
    return positions


def _remove(container: Any, place: Any) -> None:
    """An object's last member fills the gap."""
    if isinstance(container, list):
        del container[place]
        return
    members = list(container.items())
    members[list(container).index(place)] = members[-1]
    container.clear()
    container.update(members[:-1])


def _changed(document: Any, matches: list[Match], change: Callable[[Any], Any]) -> Any:
    """Changes each match once, the last in the document first."""
    holder = [document]
    for route in sorted(dict(matches), key=lambda route: _positions(document, route), reverse=True):
        container, (*above, place) = holder, (0, *route)
        for step in above:
            container = container[step]
        if (value := change(container[place])) is REMOVED:
            _remove(container, place)
        else:
            container[place] = value
    return holder[0] if holder else REMOVED


def _merged(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return deepcopy(patch)
    target = target if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is not None:
            target[name] = _merged(target.get(name), value)
        elif name in target:
            _remove(target, name)
    return target


def _spliced(change: Callable[[list[Any]], list[Any]]) -> Callable[[Any], Any]:
    return lambda value: change(value) if isinstance(value, list) else value


def _nearest(index: int, array: list[Any]) -> int:
    return max(len(array) + index, 0) if index < 0 else min(index, len(array) - 1)


def _random_change(rng: random.Random) -> tuple[list[Any], Callable[[Any], Any]]:
    """A command without its key and path, and what it makes of a match."""
    new, more = (
        random_value(rng, 2),
        [random_value(rng, rng.randrange(2)) for _ in range(rng.choice((1, 1, 3)))],
    )
    start, stop, index = rng.choice((0, 0, 1, 40)), rng.choice((-1, -2, 70)), rng.choice((0, 0, 1, 63, -1))
    more = rng.choice((more, [7], [0.5] * 70))
    return rng.choice([
        (["SET", text_of(new)], lambda _: deepcopy(new)),
        (["MERGE", text_of(new)], lambda value: _merged(value, new)),
        (["DEL"], lambda _: REMOVED),
        (["TOGGLE"], lambda value: not value if isinstance(value, bool) else value),
        (["NUMMULTBY", 0.5], lambda value: value * 0.5 if is_number(value) else value),
        (["STRAPPEND", '"é\\t"'], lambda value: value + "é\t" if isinstance(value, str) else value),
        (["ARRAPPEND", *map(text_of, more)], _spliced(lambda old: old + deepcopy(more))),
        (["ARRINSERT", 0, *map(text_of, more)], _spliced(lambda old: deepcopy(more) + old)),
        (["ARRTRIM", start, stop], _spliced(lambda old: old[start : _nearest(stop, old) + 1])),
        (["ARRPOP", index], _spliced(lambda old: old[: (at := _nearest(index, old))] + old[at + 1 :])),
    ])  # fmt: skip


def _stored(client: Any, *path: str, key: str = "d") -> str:
    return text_of(json.loads(client.call("JSON.GET", key, *path)))


@pytest.mark.parametrize("seed", range(4))
def test_paths_match_what_the_model_matches(client: Any, seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(40):
        document = [random_value(rng), random_value(rng)]
        client.call("JSON.SET", "d", "$", json.dumps(document, indent=rng.choice((None, 1))))
        assert _stored(client) == text_of(document)
        for _ in range(25):
            path, matches = random_path(rng, document)
            assert _stored(client, path) == text_of([value for _, value in matches]), path


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(6))
def test_changes_are_those_of_the_model(client: Any, replica: Any, seed: int) -> None:
    rng = random.Random(seed)
    document: Any = REMOVED
    for _ in range(500):
        if document is REMOVED or not isinstance(document, dict | list) or len(text_of(document)) > 30_000:
            document = {"a": random_value(rng), "b": random_value(rng)}
            client.call("JSON.SET", "d", "$", text_of(document))
        path, matches = rng.choice((random_path, random_place))(rng, document)
        (name, *arguments), change = _random_change(rng)
        if not 0 < len(matches) < 100:
            continue
        client.call("COPY", "d", "before", "REPLACE")
        before = text_of(document)
        client.call(f"JSON.{name}", "d", path, *arguments)
        document = _changed(document, matches, change)
        if name == "DEL" and (document is REMOVED or not document):
            assert client.call("EXISTS", "d") == 0
            document = REMOVED
        else:
            assert _stored(client) == text_of(document), (name, path)
        assert _stored(client, key="before") == before
    assert replica.call("DUMP", "d") == client.call("DUMP", "d")


def test_a_large_object_finds_its_members_while_they_come_and_go(client: Any) -> None:
    rng = random.Random(0)
    model: dict[str, Any] = {"kept": 0}
    client.call("JSON.SET", "d", "$", text_of(model))
    for share_of_removals in (0.1, 0.5, 1):
        for number in range(2500):
            name = f"k{rng.randrange(500)}"
            if rng.random() >= share_of_removals:
                model[name] = rng.choice((number, "v" * rng.randrange(300), [number] * 70))
                client.call("JSON.SET", "d", name, text_of(model[name]))
            elif client.call("JSON.DEL", "d", name) or name in model:
                _remove(model, name)
        assert _stored(client) == text_of(model)
        assert all(_stored(client, name) == text_of(value) for name, value in model.items())
    assert client.call("JSON.DEBUG", "MEMORY", "d") < 1000 + 2 * len(text_of(model))


def test_a_long_array_changes_anywhere(client: Any) -> None:
    rng = random.Random(0)
    model = list(range(1000))
    client.call("JSON.SET", "d", "$", text_of(model))
    for _ in range(2000):
        at = rng.randrange(len(model))
        if rng.random() < 0.5:
            model.insert(at, value := rng.choice((1, 2**40, random_value(rng, 1))))
            assert client.call("JSON.ARRINSERT", "d", ".", at, text_of(value)) == len(model)
        else:
            assert text_of(json.loads(client.call("JSON.ARRPOP", "d", ".", at))) == text_of(model.pop(at))
    assert _stored(client) == text_of(model)
    client.call("JSON.ARRTRIM", "d", ".", 1, 0)
    assert client.call("JSON.DEBUG", "MEMORY", "d") < 200  # all that it had has been counted out again


def test_many_elements_are_removed_at_once(client: Any) -> None:
    model = [[number, -1] * 40 if number % 1000 < 2 else number % 3 - 1 for number in range(150_000)]
    client.call("JSON.SET", "d", "$", text_of(model))
    client.call("JSON.DEL", "d", "$..[?@ < 0 || @[0] == 5000]")
    kept = [each[::2] if isinstance(each, list) else each for each in model if each not in (-1, model[5000])]
    assert json.loads(client.call("JSON.GET", "d")) == kept
