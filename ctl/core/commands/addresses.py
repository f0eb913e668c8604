"""The click types of addresses, node names and zones. The first two also accept a URL.

A URL is reduced to its address here, so no plan, journal or message can hold its password. The login stays in
click's context, where `login_in_urls` finds it.
"""

import re
import socket
from collections.abc import Iterable
from string import ascii_lowercase
from typing import NamedTuple

import click

from ctl.errors import UsageError
from ctl.node_names import ResolvedNames, host_to_resolve
from ctl.snapshot import Address
from ctl.urls import Url, resembles_url

LOOPBACK = "127.0.0.1"
SEED_URLS = "ctl.seed-urls"
"""URLs that select a cluster. They count only if they are used: an argument may override SHOAL_ADDR."""
NODE_URLS = "ctl.node-urls"
"""URLs of the nodes that a verb acts on."""
URLS_SELECT_DATABASE = "ctl.urls-select-database"
"""Set by a verb that reads `database_in_urls`; the others refuse a URL with a database."""

_BAR = re.compile(r"\|(?!(?:(?!://).)*@)")
"""A `|` that is not part of a URL's login."""

type Addresses = tuple[Address, ...]


class UrlLogin(NamedTuple):
    """What URLs say about connecting."""

    user: str | None = None
    password: str | None = None
    tls: bool = False


def address(text: str | Address) -> Address:
    """The address of a node to act on. A bare port means this machine."""
    return text if isinstance(text, Address) else _parse(text, NODE_URLS)


def addresses(text: str | Addresses) -> Addresses:
    """Comma-separated addresses that select a cluster."""
    if isinstance(text, str) and not _split(text):  # an unset variable must not select the local cluster
        raise click.BadParameter("no address is given")
    return tuple(_parse(each, SEED_URLS) for each in _split(text)) if isinstance(text, str) else text


def node_name(text: str, *, keywords: tuple[str, ...] = ()) -> str:
    """A NODE, or several with `,` or `|` between them, resolved for `ctl.node_names` to look up.

    `keywords` may stand before a colon without being host names.
    """
    if resembles_url(text):
        text = "|".join(
            ",".join(str(address(each)) if resembles_url(each) else each for each in _split(side))
            for side in _BAR.split(text)
        )
    names = [name.strip() for name in re.split("[,|]", text)]
    hosts = {host_to_resolve(name) for name in names if name.partition(":")[0] not in keywords} - {""}
    return ResolvedNames.of(text, {host: _ips_of(host) for host in hosts})


def _ips_of(host: str) -> set[str]:
    try:
        return {str(entry[4][0]) for entry in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)}
    except OSError, UnicodeError:  # a dead node's record may be gone
        return set()


def zone_name(text: str) -> str:
    """The name of an availability zone."""
    if not re.fullmatch(r"[\w.-]+", text, re.ASCII):
        raise click.BadParameter(f"{text!r} is not the name of a zone, such as a or eu-west-1a")
    return text


def zone_names(text: str) -> tuple[str, ...]:
    """Comma-separated names of availability zones. A number stands for that many, named a, b, c and so on."""
    if not text.isdecimal():
        return tuple(zone_name(each.strip()) for each in text.split(","))
    if not 0 < int(text) <= len(ascii_lowercase):
        raise click.BadParameter(f"give a number from 1 to {len(ascii_lowercase)}, or names such as a,b,c")
    return tuple(ascii_lowercase[: int(text)])


def login_in_urls(seeds: Iterable[Address], *, of_nodes: bool = True) -> UrlLogin:
    """The login in the URLs of `seeds` and of the verb's nodes. Raises UsageError if they disagree."""
    meta = click.get_current_context().meta
    of_seeds: dict[Address, Url] = meta.get(SEED_URLS, {})
    urls = [of_seeds[seed] for seed in seeds if seed in of_seeds]
    if of_nodes:
        urls += meta.get(NODE_URLS, {}).values()
    logins = {(url.user, url.password) for url in urls if url.user or url.password}
    if len(logins) > 1 or len({url.tls for url in urls}) > 1:
        raise UsageError(
            "the URLs differ in user, password or TLS", "ctl connects to all nodes in the same way."
        )
    user, password = logins.pop() if logins else (None, None)
    return UrlLogin(user, password, any(url.tls for url in urls))


def database_in_urls(seeds: Iterable[Address]) -> int:
    """The database that the URLs of `seeds` select, or 0. Raises UsageError if they disagree."""
    urls: dict[Address, Url] = click.get_current_context().meta.get(SEED_URLS, {})
    numbers = {db for seed in seeds if seed in urls and (db := urls[seed].db) is not None}
    if len(numbers) > 1:
        raise UsageError("the URLs select different databases", "Choose one with --db.")
    return numbers.pop() if numbers else 0


def _split(text: str) -> list[str]:
    """Splits at commas, except those in a URL's login: its parts must not be taken for addresses."""
    found = []
    for part in re.split(r",\s*(?=\w+://)", text):
        login, at, rest = part.rpartition("@")
        first, *others = rest.split(",")
        found += [login + at + first, *others]
    return [each.strip() for each in found if each.strip()]


def _parse(text: str, kind: str) -> Address:
    try:
        if not resembles_url(text):
            return Address.parse(f"{LOOPBACK}:{text}" if text.isdecimal() else text)
        url = Url.parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    meta = click.get_current_context().meta
    if url.db and not (kind == SEED_URLS and meta.get(URLS_SELECT_DATABASE)):
        raise click.BadParameter("the URL selects a database, but only database 0 can be selected here")
    # click converts the command line before the environment, so the former wins.
    meta.setdefault(kind, {}).setdefault(url.address, url)
    return url.address
