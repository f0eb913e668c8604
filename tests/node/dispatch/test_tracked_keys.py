"""The table of keys that clients hold, beside a plain model of it."""

import random

from node.dispatch.invalidation import Invalidation
from node.dispatch.tracked_keys import TrackedKeys


def test_against_a_model() -> None:
    """Every operation in any order: who holds what, counts, and a random key that is one of them."""
    for seed in range(20):
        rng = random.Random(seed)
        invalidation = Invalidation()
        table, model = invalidation.keys, {}
        for _ in range(1500):
            key, id = b"%d" % rng.randrange(20), rng.choice((1, 2, 3, rng.randrange(1, 400), 2**40))
            choice = rng.random()
            if choice < 0.95:
                table.add(key, id)
                model.setdefault(key, set()).add(id)
            elif choice < 0.98 or not model:
                assert table.pop(key) == sorted(model.pop(key, set())), seed
            else:
                invalidation.forget_random(rng.getrandbits(64))
                left = {key: set(ids) for key in model if (ids := table.pop(key))}
                (gone,) = model.keys() - left.keys()
                del model[gone]
                assert left == model, seed
                for key, ids in left.items():
                    for id in ids:
                        table.add(key, id)
            assert len(table) == len(model)
            assert table.item_count == sum(map(len, model.values()))
        table.clear()
        assert (len(table), table.item_count) == (0, 0)


def test_any_key_may_be_the_random_one() -> None:
    rng = random.Random(7)
    chosen = set()
    for _ in range(200):
        invalidation = Invalidation()
        table = invalidation.keys
        for nth in range(10):
            table.add(b"%d" % nth, 1)
        invalidation.forget_random(rng.getrandbits(64))
        chosen.update(nth for nth in range(10) if not table.pop(b"%d" % nth))
    assert len(chosen) == 10


def test_a_key_of_very_many() -> None:
    """Long names, and clients that come in any order."""
    table, ids = TrackedKeys(), list(range(1, 5000))
    random.Random(1).shuffle(ids)
    for id in ids:
        table.add(b"k" * 1000, id)
        table.add(b"k" * 1000, id)
    assert table.pop(b"k" * 1000) == sorted(ids)
