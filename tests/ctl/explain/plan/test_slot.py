"""ctl.explain.plan.slot: from a key to the node that has it, and what the arguments mean."""

from typing import Any

import pytest

from ctl.core.plan.steps import PlanError
from ctl.explain.plan.slot import UNREAD, Explanation, KeyCopy, choose, explain_key, explain_slot
from ctl.inspection import Inspection
from gossip.slots import key_slot


def texts(explanation: Explanation) -> list[str]:
    return [statement.text for statement in explanation.statements]


def evidence(explanation: Explanation, start: str) -> tuple[str, ...]:
    return next(each.evidence for each in explanation.statements if each.text.startswith(start))


@pytest.mark.parametrize(
    ("key", "said"),
    [
        (b"foo", "The key foo has no hash tag, so all of it is hashed."),
        (b"{user1}:x", "The key {user1}:x has the hash tag user1, and only that is hashed."),
        (b"a{}b", "All of the key a{}b is hashed: its braces do not form a hash tag."),
        (b"a{b", "All of the key a{b is hashed: its braces do not form a hash tag."),
        (b"}{x}", "The key }{x} has the hash tag x, and only that is hashed."),
    ],
)
def test_the_hashed_part_of_a_key(clusters: Any, key: bytes, said: str) -> None:
    explanation = explain_key(Inspection(clusters.build(*clusters.three_shards())), key, {}, [])
    assert texts(explanation)[:2] == [said, f"It hashes to slot {key_slot(key)}."]


def test_owner_epoch_replicas_and_who_agrees(clusters: Any) -> None:
    edit = {("z", "c"): {"slots": clusters.slots("10923-12000")}}
    inspection = Inspection(clusters.build(*clusters.three_shards(), edit=edit))
    explanation = explain_slot(inspection, 12182, {clusters.node_id("c"): 4})
    assert texts(explanation) == [
        "Slot 12182 is owned by 10.0.0.3:7002, with config epoch 3.",
        "Its replica is 10.0.0.6:7005.",
        "It is not being moved.",
        "10.0.0.3:7002 holds 4 keys in it.",
    ]
    assert evidence(explanation, "Slot") == (
        "5 of 6 reachable nodes say so (CLUSTER NODES)",
        "10.0.0.6:7005 says it has no owner",
    )
    assert explanation.facts["keys"] == 4


def test_a_slot_without_an_owner(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].slots = "1-5460"
    inspection = Inspection(clusters.build(*specs, edit={("b", "a"): {"slots": clusters.slots("0-5460")}}))
    explanation = explain_slot(inspection, 0, {})
    assert texts(explanation)[0] == "Slot 0 has no owner; commands for its keys are refused."
    assert "10.0.0.2:7001 assigns it to 10.0.0.1:7000" in evidence(explanation, "Slot 0")


def test_an_owner_out_of_service(clusters: Any) -> None:
    specs = clusters.three_shards()
    specs[0].answers = False
    explanation = explain_slot(Inspection(clusters.build(*specs)), 0, {})
    assert evidence(explanation, "Its owner is down.")[0] == "connection refused"


def test_an_open_slot_reports_where_its_keys_are(clusters: Any) -> None:
    a, b = clusters.node_id("a"), clusters.node_id("b")
    edit = {("a", "a"): {"migrating": {7: b}}, ("b", "b"): {"importing": {7: a}}}
    inspection = Inspection(clusters.build(*clusters.three_shards(), edit=edit))
    explanation = explain_slot(inspection, 7, {a: 2, b: 1})
    lines = evidence(explanation, "It is open")
    assert lines[:2] == (
        "10.0.0.1:7000: MIGRATING, 2 keys there",
        "10.0.0.2:7001: IMPORTING, 1 key there",
    )


def test_key_location_and_type(clusters: Any) -> None:
    inspection = Inspection(clusters.build(*clusters.three_shards()))
    copies = [
        KeyCopy(clusters.node_id("c"), "string", "embstr", 1500, 72),
        KeyCopy(clusters.node_id("z"), "string"),
        KeyCopy(clusters.node_id("a"), UNREAD),
    ]
    explanation = explain_key(inspection, b"foo", {}, copies)
    assert texts(explanation)[-3:] == [
        "The key is on 10.0.0.3:7002: string (embstr), 72 bytes of memory, expires in 1.5 s.",
        "A key of that name is on 10.0.0.1:7000, which does not own its slot and refuses to read it.",
        "10.0.0.6:7005 has a copy.",
    ]
    assert (explanation.facts["type"], explanation.facts["slot"]) == ("string", 12182)


def test_a_missing_key_and_a_key_without_replies(clusters: Any) -> None:
    inspection = Inspection(clusters.build(*clusters.three_shards()))
    owner = clusters.node_id("c")
    assert texts(explain_key(inspection, b"foo", {}, [KeyCopy(owner)]))[-1] == "The key does not exist."
    refused = explain_key(inspection, b"foo", {}, [KeyCopy(owner, refusal="NOPERM no")])
    assert texts(refused)[-1] == "No node could be asked for it."
    assert evidence(refused, "No node") == ("10.0.0.3:7002: NOPERM no",)


def test_what_an_argument_means(clusters: Any) -> None:
    snapshot = clusters.build(*clusters.three_shards())

    def meant(text: str | None, **options: Any) -> tuple[str, object]:
        chosen = choose(snapshot, text, **{"key": None, "slot": None, "node": None, **options})
        return chosen.kind, chosen.member.name if chosen.member else (chosen.slot, chosen.key)

    assert meant("77") == ("slot", (77, b""))
    assert meant("foo") == ("key", (12182, b"foo"))
    assert meant("16384")[0] == "key"
    assert meant("10.0.0.2:7001") == ("node", "10.0.0.2:7001")
    assert meant(None, key="77") == ("key", (key_slot(b"77"), b"77"))
    assert meant(None, node="7001") == ("node", "10.0.0.2:7001")
    assert meant("7001") == ("node", "10.0.0.2:7001"), "a port rather than a slot"
    assert meant(None, slot=7001) == ("slot", (7001, b""))
    with pytest.raises(PlanError, match="no node 9999 in the cluster"):
        meant(None, node="9999")
