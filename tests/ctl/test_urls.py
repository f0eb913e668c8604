"""ctl.urls"""

import pytest

from ctl.snapshot import Address
from ctl.urls import Url


@pytest.mark.parametrize(
    ("text", "url"),
    [
        ("redis://db", Url(Address("db", 6379))),
        ("REDISS://db:7000/", Url(Address("db", 7000), tls=True)),
        ("valkey://[::1]/2", Url(Address("::1", 6379), db=2)),
        ("valkeys://ops:a%2Cb@[::1]:7000", Url(Address("::1", 7000), "ops", "a,b", tls=True)),
        ("redis://:a/b:c@d#@db:7000", Url(Address("db", 7000), None, "a/b:c@d#")),
        ("redis://secret@db", Url(Address("db", 6379), None, "secret")),
        ("redis://:@db", Url(Address("db", 6379))),
    ],
)
def test_the_parts_of_a_url(text: str, url: Url) -> None:
    assert Url.parse(text) == url


def test_a_traceback_would_not_show_the_password() -> None:
    assert "secret" not in repr(Url.parse("redis://:secret@db"))
