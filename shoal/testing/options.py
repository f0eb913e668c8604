"""What a test asks for, in the form that is sent to the supervisor."""

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

type StrPath = str | os.PathLike[str]
type Config = Mapping[str, StrPath | int | Sequence[StrPath | int]]
"""Directives of redis.conf, such as `{"maxmemory": "10mb"}`. A list gives a line for each of its items."""
type Program = StrPath | None
"""A server's executable, or a command as `ctl cluster create --server` takes it. None is this Shoal."""


class Tls(NamedTuple):
    """PEM files. The certificate must be valid for 127.0.0.1, and for both servers and clients."""

    ca_cert: StrPath
    cert: StrPath
    key: StrPath


@dataclass(frozen=True, slots=True)
class NodeOptions:
    config: dict[str, list[str]]
    server: str | None

    @classmethod
    def of(cls, config: Config | None, server: Program = None) -> NodeOptions:
        lines = {
            name.lstrip("-").lower(): list(map(str, value if isinstance(value, list | tuple) else [value]))
            for name, value in (config or {}).items()
        }
        return cls(lines, shlex.quote(os.fspath(server)) if isinstance(server, os.PathLike) else server)


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a setup.

    `nodes` has an entry for each process, which overrides `common`. `port` is that of the first.
    """

    common: NodeOptions
    nodes: tuple[NodeOptions, ...]
    port: int | None
    tls: Tls | None = None
    replicas: int = 0
    proxy: bool = False
    joined: bool = True
    voters: bool = False
    witness: bool = False
    one_shard: bool = False
