"""The buffers of a few clients are added up on request, those of many by the cron."""

import math

import pytest

from node.observe import client_buffers


@pytest.fixture
def survey(node, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(client_buffers, "ASKED_AT_ONCE", 3)
    monkeypatch.setattr(client_buffers, "STEP_CLIENTS", 4)
    return node.client_buffers


def with_output(new_client, count: int) -> None:
    for _ in range(count):
        client = new_client()
        client.transport.full = True
        client.server_side.send(b"x" * 10)


def test_a_few_are_surveyed_on_request(survey, new_client):
    with_output(new_client, 3)
    assert survey.measure().client_output == 30


def test_many_are_surveyed_in_steps_once_a_second(survey, new_client, node):
    with_output(new_client, 6)
    for _ in range(5):
        survey.step()
        assert (survey.measure().client_output, survey.due_in_s()) == (0, 0)
    survey.step()
    assert (survey.measure().client_output, survey.due_in_s()) == (60, math.inf)
    with_output(new_client, 1)
    for later_ms, expected in ((100, 60), (900, 70)):
        node.clock.now_ms += later_ms
        for _ in range(10):
            survey.step()
        assert survey.measure().client_output == expected
