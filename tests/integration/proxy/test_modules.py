"""Modules' commands without keys on a proxy port. Those of earlier releases declare no route."""

from __future__ import annotations

MODULE = """
from node.modules.api import OK, WRITE, Commands, Route, command, number
from node.registry.spec import ADMIN

def declare(name, handler, **more):
    command(name, arity=-1, group="module", since="1", **more)(handler)

declare(b"INDEX", lambda call, argv: number(call.db.index))
declare(b"COUNT", lambda call, argv: number(call.db.count))
declare(b"SESSION", lambda call, argv: number(call.session.db.count))
declare(b"COUNTALL", lambda call, argv: number(sum(db.count for db in call.databases)))
declare(b"COUNTHERE", lambda call, argv: number(call.db.count), route=Route.HERE)
declare(b"HAS", lambda call, argv: number(int(call.read(argv[1]) is not None)))
declare(b"RUN", lambda commands, call, argv: commands.reply(call, *argv[1:]), needs=Commands, flags=WRITE)
declare(b"MANAGE", lambda call, argv: OK, flags=ADMIN)
"""


def test_only_partial_answers_are_refused(start_cluster, tmp_path):
    (tmp_path / "keyless.py").write_text(MODULE)
    cluster = start_cluster("--loadmodule", str(tmp_path / "keyless.py"))
    for at in range(4):
        sharded, unsharded = cluster.connect(at), cluster.connect(at, ("SELECT", 1))
        for index, client in enumerate((sharded, unsharded)):
            assert client.ask("INDEX") == client.ask("EVAL", "return redis.call('INDEX')", 1, "a") == index
            assert client.pipeline(("MULTI",), ("GET", "a"), ("INDEX",), ("EXEC",))[-1] == [None, index]
            assert b"redis_version:" in client.ask("RUN", "INFO", "server")
            for line in ("COUNTALL", "RUN FLUSHALL", "RUN PUBSUB NUMPAT", "RUN INFO keyspace"):
                assert "one shard" in client.ask(*line.split()), line
            assert "concerns a single node" in client.ask("MANAGE")
        for line, reply in {
            "RUN INCR n": at + 1,
            "COUNT": 1,
            "SESSION": 1,
            "HAS n": 1,
            "RUN KEYS *": [b"n"],
        }.items():
            assert unsharded.ask(*line.split()) == reply, line
            assert "one shard" in sharded.ask(*line.split()), line
        assert unsharded.pipeline(("MULTI",), ("COUNT",), ("EXEC",))[-1] == [1]
        assert "one shard" in sharded.ask("EVAL", "return redis.call('COUNT')", 1, "a")
        assert sharded.ask("COUNTHERE") == 0
        assert cluster.direct(at).pipeline(("COUNT",), ("SELECT", 1), ("INDEX",)) == [0, b"OK", 1]
