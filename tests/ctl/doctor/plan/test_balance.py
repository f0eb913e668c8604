"""ctl.doctor.plan.balance"""

from collections.abc import Sequence
from typing import Any

import pytest

from ctl.core.plan.sizes import MIB
from ctl.doctor.plan.balance import uneven_load, uneven_memory
from ctl.doctor.plan.facts import Examination, NodeVitals
from ctl.inspection import Inspection, NodeFacts


def busy(clusters: Any, rates: Sequence[int], slots: dict[int, float], stats: str = "") -> Examination:
    vitals = {clusters.node_id("abc"[at]): NodeVitals(commands_per_s=rate) for at, rate in enumerate(rates)}
    facts = dict.fromkeys(vitals, NodeFacts({"cluster-slot-stats-enabled": stats} if stats else {}))
    return Examination(Inspection(clusters.build(*clusters.three_shards()), facts), vitals, busy_slots=slots)


@pytest.mark.parametrize("rates", [(999, 0, 0), (9000, 4000, 3000), (9000,), ()])
def test_a_light_even_or_unknown_load_is_no_finding(clusters: Any, rates: Sequence[int]) -> None:
    assert list(uneven_load(busy(clusters, rates, {}))) == []


@pytest.mark.parametrize(
    ("slots", "stats", "code", "advice"),
    [
        ({1: 90, 2: 10}, "yes", "hot-slot", "hash tags"),
        ({1: 40, 2: 30, 3: 30}, "yes", "uneven-load", "rebalance --by ops"),
        ({1: 0}, "yes", "uneven-load", "INFO commandstats"),
        ({}, "no", "uneven-load", "set-config cluster-slot-stats-enabled"),
        ({}, "", "uneven-load", "reshard --from 10.0.0.1:7000"),
    ],
)
def test_the_advice_for_a_busy_shard_depends_on_its_slots(
    clusters: Any, slots: dict[int, float], stats: str, code: str, advice: str
) -> None:
    [found] = uneven_load(busy(clusters, (9000, 10, 30), slots, stats))
    assert found.text.startswith("10.0.0.1:7000 runs 9,000 commands a second, the other primaries 20 on")
    assert found.code == code
    assert advice in found.action


@pytest.mark.parametrize(
    ("mib", "slots", "codes"),
    [(63, {}, []), (64, {1: 5, 2: 5}, ["uneven-memory"]), (64, {1: 5}, ["big-slot"])],
)
def test_a_full_shard(clusters: Any, mib: int, slots: dict[int, float], codes: list[str]) -> None:
    specs = clusters.three_shards()
    for spec in specs:
        spec.info["used_memory_dataset"] = str(MIB * (mib if spec.name in "ax" else 1))
    examination = Examination(Inspection(clusters.build(*specs)), full_slots=slots)
    assert [found.code for found in uneven_memory(examination)] == codes
