"""CPU of the server a command, for every command that applications use, beside the quicker of its peers.

    python tests/bench/commands.py [--only REGEX] [--depth 16] [--rounds 3] [--cpu N] [--first REQUESTS]
                                   [--worker] [--table]

One connection to each server sends pipelines, in turns (side_by_side.py). With `--table` it prints one
row for each group of commands. `--first 'HELLO 3|CLIENT TRACKING ON'` measures every command for a client
that has sent these, and `--worker` while another client waits for a key. A peer that refuses a request is
left out of that case.

In a request `?1000` stands for a random number below that, `#` for the number of a key or element that is
made before, and `@name` for the sum of a script of scripts/. Between `;` stand requests that are sent and
counted as one.
"""

import argparse
import hashlib
import random
import re
import statistics
from collections.abc import Iterator
from pathlib import Path

from bench import encode
from side_by_side import Client, RefusedError, against_quicker, in_turns, peers_named, running
from tables import heading, row

PIPELINES_A_STEP = 16
SCRIPTS = {path.stem: path.read_bytes() for path in Path(__file__).with_name("scripts").glob("*.lua")}
NAMED_BY_TWO = ("CLIENT", "COMMAND", "CONFIG", "EVALSHA", "MEMORY", "OBJECT", "PUBSUB", "SCRIPT", "XINFO")
TEXT = "x" * 20
FILLS = {
    "strings": [(1000, f"SET s:# {TEXT}")],
    "integers": [(1000, "SET n:# #")],
    "bits": [(100, "SET b:# " + "ab" * 500)],
    "hashes": [(1000, "HSET h:# " + " ".join(f"f{n} v{n}" for n in range(10)))],
    "hash": [(10_000, "HSET H m# #")],
    "lists": [(1000, "RPUSH l:# " + " ".join(f"e{n}" for n in range(20)))],
    "list": [(10_000, "RPUSH L m#")],
    "sets": [(1000, "SADD t:# " + " ".join(["m?200"] * 20))],
    "set": [(10_000, "SADD T m#")],
    "zsets": [(1000, "ZADD z:# " + " ".join(f"?1000 m{n}" for n in range(20)))],
    "zset": [(10_000, "ZADD Z ?100000 m#")],
    "places": [(5000, "GEOADD G ?170 ?80 m#")],
    "stream": [(5000, f"XADD X #-1 a # b {TEXT}")],
    "group": [(5000, f"XADD X #-1 a # b {TEXT}"), (1, "XGROUP CREATE X g 0")],
    "pending": [
        (5000, f"XADD X #-1 a # b {TEXT}"),
        (1, "XGROUP CREATE X g 0"),
        (1, "XREADGROUP GROUP g c COUNT 5000 STREAMS X >"),
    ],
    "arrays": [(1000, "ARINSERT y:# " + " ".join(f"e{n}" for n in range(20)))],
    "array": [(100, "ARINSERT Y " + " ".join(["?100000"] * 100))],
    "decimals": [(10, "ARINSERT D " + " ".join(["?1000.?100"] * 100))],
    "sparse": [(30_000, "ARSET S #000 #.5")],
    "counted": [(100, "PFADD p:# " + " ".join(["m?1000000"] * 100))],
    "vectors": [(3000, f'VADD V VALUES 8{" ?100" * 8} m# EF 50 SETATTR {{"a":?100}}')],
    "": [],
}
"""Name → how many of which request make the data."""

CASES = f"""
strings  GET s:?1000|STRLEN s:?1000|GETRANGE s:?1000 2 9|SETRANGE s:?1000 5 abc|GETSET s:?1000 {TEXT}
strings  GETDEL s:?1000
strings  GETEX s:?1000 EX 100|SET s:?1000 {TEXT}|SETNX s:?1000 {TEXT}|SET s:?1000 {TEXT} EX 100
strings  APPEND a:?1000 xy
strings  MGET s:?1000 s:?1000 s:?1000 s:?1000 s:?1000|MSET s:?1000 1 s:?1000 2 s:?1000 3
strings  LCS s:?1000 s:?1000 LEN
strings  MSETEX 3 s:?1000 1 s:?1000 2 s:?1000 3 EX 100|DELEX s:?1000 IFEQ no|DELIFEQ s:?1000 no|DIGEST s:?1000
strings  SET s:?1000 {TEXT} IFEQ {TEXT}|SET s:?1000 {TEXT} IFDNE 0123456789abcdef
integers INCREX n:?1000 BYINT 2 UBOUND 100000 EX 100
bits     BITOP DIFF b:d b:?100 b:?100|BITOP ONE b:d b:?100 b:?100 b:?100
hashes   HGETEX h:?1000 EX 100 FIELDS 1 f?10|HSETEX h:?1000 EX 100 FIELDS 1 f?10 v
hashes   HGETDEL h:?1000 FIELDS 1 f?10
zsets    ZUNION 2 z:?1000 z:?1000 AGGREGATE COUNT
places   GEOSEARCH G BYPOLYGON 4 10 10 20 10 20 20 10 20
integers INCR n:?1000|INCRBY n:?1000 5|DECR n:?1000|INCRBYFLOAT n:?1000 0.5
bits     SETBIT b:?100 ?8000 1|GETBIT b:?100 ?8000|BITCOUNT b:?100|BITPOS b:?100 0
bits     BITOP AND b:d b:?100 b:?100
bits     BITFIELD b:?100 INCRBY u8 16 1
strings  DEL s:?1000|UNLINK s:?1000|EXISTS s:?1000|TOUCH s:?1000|TYPE s:?1000|TTL s:?1000
strings  EXPIRE s:?1000 1000
strings  PEXPIREAT s:?1000 9999999999999|PERSIST s:?1000|RENAME s:1 s:1|COPY s:?1000 c:?1000 REPLACE
strings  DUMP s:?1000
strings  SCAN 0 COUNT 10|RANDOMKEY|DBSIZE|OBJECT ENCODING s:?1000
hashes   HGET h:?1000 f?10|HMGET h:?1000 f1 f5 f9|HSET h:?1000 f1 1 f5 2|HSETNX h:?1000 q 1|HGETALL h:?1000
hashes   HKEYS h:?1000|HVALS h:?1000|HLEN h:?1000|HSTRLEN h:?1000 f3|HEXISTS h:?1000 f3|HDEL h:?1000 f?10
hashes   HINCRBY h:?1000 n 1|HINCRBYFLOAT h:?1000 n 0.5|HSCAN h:?1000 0|HRANDFIELD h:?1000 2
hashes   HEXPIRE h:?1000 1000 FIELDS 1 f3|HTTL h:?1000 FIELDS 1 f3
hash     HGET H m?10000|HINCRBY H m?10000 1|HDEL H m?10000
lists    RPUSH l:?1000 {TEXT}|LPUSHX l:?1000 a|LPOP l:?1000|RPOP l:?1000 5|LLEN l:?1000|LRANGE l:?1000 0 9
lists    LINDEX l:?1000 7
lists    LSET l:?1000 7 new|LTRIM l:?1000 0 18|LREM l:?1000 1 e7|LPOS l:?1000 e7|LINSERT l:?1000 BEFORE e7 x
lists    LMOVE l:?1000 l:?1000 LEFT RIGHT|RPOPLPUSH l:1 l:1|BRPOP l:?1000 1|SORT l:?1000 ALPHA
lists    SORT l:?1000 BY w:* GET s:*|SORT l:?1000 ALPHA STORE d|SORT_RO l:?1000 ALPHA LIMIT 0 5
list     LINDEX L ?10000|LRANGE L 5000 5009|LREM L 1 m50
sets     SADD t:?1000 m?200|SREM t:?1000 m?200|SISMEMBER t:?1000 m?200|SMISMEMBER t:?1000 m?200 m?200
sets     SCARD t:?1000
sets     SMEMBERS t:?1000|SPOP t:?1000|SRANDMEMBER t:?1000|SMOVE t:?1000 t:?1000 m?200|SSCAN t:?1000 0
sets     SINTER t:?1000 t:?1000|SINTERCARD 2 t:?1000 t:?1000|SUNION t:?1000 t:?1000|SDIFF t:?1000 t:?1000
sets     SINTERSTORE d t:?1000 t:?1000
set      SISMEMBER T m?10000|SREM T m?10000
zsets    ZADD z:?1000 GT ?1000 m3|ZINCRBY z:?1000 5 m3|ZREM z:?1000 m?20|ZSCORE z:?1000 m3
zsets    ZMSCORE z:?1000 m3 m4
zsets    ZCARD z:?1000|ZCOUNT z:?1000 100 500|ZRANK z:?1000 m3|ZRANGE z:?1000 0 9 WITHSCORES
zsets    ZREVRANGE z:?1000 0 9
zsets    ZRANGEBYSCORE z:?1000 100 500 LIMIT 0 5|ZRANGEBYLEX z:?1000 - + LIMIT 0 5
zsets    ZREMRANGEBYSCORE z:?1000 0 10
zsets    ZREMRANGEBYRANK z:?1000 0 0|ZPOPMIN z:?1000|ZUNIONSTORE d 2 z:?1000 z:?1000
zsets    ZINTER 2 z:?1000 z:?1000
zsets    ZSCAN z:?1000 0
zset     ZRANK Z m?10000|ZINCRBY Z ?100 m?10000|ZRANGEBYSCORE Z ?90000 +inf LIMIT 0 10|ZREM Z m?10000
zset     ZCOUNT Z ?50000 80000
places   GEOADD G ?170 ?80 m?5000|GEODIST G m?5000 m?5000|GEOPOS G m?5000
places   GEOSEARCH G FROMLONLAT ?170 ?80 BYRADIUS 500 km ASC COUNT 10
stream   XADD X MAXLEN ~ 1000 * a 1 b {TEXT}|XLEN X|XRANGE X ?4000 + COUNT 10|XREVRANGE X + - COUNT 1
stream   XREAD COUNT 10 STREAMS X ?4000|XDEL X ?5000-1|XTRIM X MAXLEN 4000
group    XREADGROUP GROUP g c COUNT 1 STREAMS X >|XINFO STREAM X
pending  XACK X g ?5000-1|XPENDING X g|XPENDING X g - + 10|XCLAIM X g d 0 ?5000-1
pending  XAUTOCLAIM X g d 0 0 COUNT 10
arrays   ARSET y:?1000 ?20 {TEXT}|ARMSET y:?1000 3 a 9 b|ARINSERT y:?1000 a|ARRING y:?1000 20 a
arrays   ARGET y:?1000 ?20|ARMGET y:?1000 1 5 9|ARGETRANGE y:?1000 0 9|ARSCAN y:?1000 0 9|ARLEN y:?1000
arrays   ARCOUNT y:?1000|ARNEXT y:?1000
arrays   ARSEEK y:?1000 5|ARDEL y:?1000 ?20|ARDELRANGE y:?1000 5 7|ARLASTITEMS y:?1000 5|ARINFO y:?1000
arrays   AROP y:?1000 0 99 SUM|ARGREP y:?1000 - + MATCH e1
array    ARSET Y ?10000 ?100000|ARSET Y ?10000 {TEXT}|ARSET Y ?100000000 a|ARINSERT Y ?100000
array    ARRING Y 10000 ?100000
array    ARGET Y ?10000|ARMGET Y ?10000 ?10000 ?10000 ?10000 ?10000|ARGETRANGE Y 5000 5099|ARSCAN Y 5000 5009
array    ARDEL Y ?10000|ARDELRANGE Y ?10000 5000|ARLASTITEMS Y 10|AROP Y 0 999 SUM|AROP Y 0 999 MATCH 5
array    ARGREP Y 0 999 MATCH 77|ARGREP Y 0 999 EXACT 77|ARGREP Y 0 999 GLOB *77|ARGREP Y 0 999 RE ^7+$
decimals AROP D 0 999 SUM|ARGETRANGE D 0 99|ARSET D ?1000 ?1000.?100
sparse   AROP S 0 30000000 SUM
stream   XADD X IDMP p ?1000000 * a 1 b {TEXT}|XADD X IDMPAUTO p * a ?1000000 b {TEXT}|XDELEX X IDS 1 ?5000-1
stream   XADD X ACKED MAXLEN 1000 * a 1 b {TEXT}|XCFGSET X IDMP-DURATION 1?900|XTRIM X MAXLEN 4000 ACKED
pending  XNACK X g FAIL IDS 1 ?5000-1|XACKDEL X g IDS 1 ?5000-1|XACKDEL X g ACKED IDS 1 ?5000-1
pending  XDELEX X DELREF IDS 1 ?5000-1|XREADGROUP GROUP g d COUNT 1 CLAIM 0 STREAMS X >
pending  XADD X DELREF MAXLEN 4000 * a 1 b {TEXT}
counted  PFADD p:?100 m?1000000|PFCOUNT p:?100|PFMERGE d p:?100 p:?100
vectors  VADD V VALUES 8{" ?100" * 8} m?5000|VSIM V VALUES 8{" ?100" * 8}|VSIM V ELE m?3000 FILTER .a>50
vectors  VREM V m?3000|VISMEMBER V m?3000|VSETATTR V m?3000 {{}}|VGETATTR V m?3000|VEMB V m?3000|VCARD V
vectors  VDIM V|VINFO V|VLINKS V m?3000|VRANDMEMBER V|VRANDMEMBER V 5|VRANGE V [m2 + 10
strings  EVAL return{{redis.call('GET',KEYS[1]),redis.call('SET',KEYS[2],5)}} 2 s:?1000 s:?1000
strings  EVALSHA @unlock 1 s:?1000 token|EVALSHA @count 1 c:?1000 60|EVALSHA @bucket 1 b:?1000 100 10 1?100000
strings  EVALSHA @window 1 w:?1000 17?100000 60000 100|EVALSHA @json 1 j:?1000 ?1000
strings  EVALSHA @job 4 id wait job: events ?1000
hashes   EVALSHA @fields 1 h:?1000
strings  MULTI ; GET s:?1000 ; SET s:?1000 5 ; EXEC
strings  PING|ECHO hello|PUBLISH c x|SELECT 0|CLIENT SETNAME x|CLIENT ID|TIME
strings  PUBSUB NUMSUB a b|SCRIPT EXISTS @unlock|COMMAND INFO get|COMMAND GETKEYS XREAD STREAMS a 0
strings  INFO|CLIENT LIST|CLIENT INFO|CONFIG GET maxmemory|CONFIG GET *|MEMORY STATS|MEMORY USAGE s:?1000
"""


def cases() -> Iterator[tuple[str, str]]:
    """What is filled in before, and the request."""
    for line in CASES.strip().splitlines():
        fill, requests = line.split(maxsplit=1)
        for request in requests.split("|"):
            yield fill, request


def made(request: str, number: int, rng: random.Random) -> bytes:
    """One of many; bytes as they are sent."""
    words = re.sub(r"\?(\d+)", lambda found: str(rng.randrange(int(found[1]))), request).replace(
        "#", str(number)
    )
    words = re.sub(r"@(\w+)", lambda found: hashlib.sha1(SCRIPTS[found[1]]).hexdigest(), words)
    return b"".join(encode([word.encode() for word in each.split()]) for each in words.split(" ; "))


def prepared(client: Client, fill: str, request: str) -> bool:
    """Gives a server the data of a case; whether it serves the request."""
    rng = random.Random(request)
    client.ask("FLUSHALL")
    try:
        for count, line in FILLS[fill]:
            client.run([made(line, number, rng) for number in range(count)], 500)
        client.run([made(request, 0, rng)], 1, request.count(" ; ") + 1)
    except RefusedError:
        if client.server.name == "shoal":
            raise
        return False
    return True


def measure(clients: list[Client], case: tuple[str, str], options: argparse.Namespace) -> list[float]:
    """Microseconds of CPU a request, once: Shoal's, then those of the peers that serve it."""
    fill, request = case
    clients = [client for client in clients if prepared(client, fill, request)]
    rng = random.Random(request)
    requests = [made(request, 0, rng) for _ in range(options.requests)]
    size, replies = PIPELINES_A_STEP * options.depth, request.count(" ; ") + 1
    took_s = in_turns(
        [client.server for client in clients],
        [requests[at : at + size] for at in range(0, len(requests), size)],
        lambda number, step: clients[number].run(step, options.depth, replies),
    )
    return [each / len(requests) * 1e6 for each in took_s]


def summary(ratios: list[tuple[float, str]]) -> str:
    ordered = sorted(ratios)
    worst = ", ".join(f"{name} {ratio:.2f}" for ratio, name in reversed(ordered[-5:]))
    median = statistics.median(ratio for ratio, _ in ratios)
    dearer = sum(ratio > 1 for ratio, _ in ratios)
    return f"{len(ratios)} cases: median {median:.2f}, {dearer} above 1.00; the most expensive: {worst}"


def name_of(fill: str, request: str) -> str:
    """The command, with a mark where the collection is a big one."""
    words = request.split()
    has_two = words[0] in NAMED_BY_TWO
    name = " ".join(words[: 1 + has_two]).replace("@", "")
    if fill in ("decimals", "sparse"):
        return f"{name} ({fill})"
    return f"{name} (of 10,000)" if fill in ("hash", "list", "set", "zset", "array") else name


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="requests that match")
    parser.add_argument("--depth", type=int, default=16)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--requests", type=int, default=4000)
    parser.add_argument("--cpu", help="pin the servers to this core, and the client to another")
    parser.add_argument("--first", default="", help="what the client sends before all else, between |")
    parser.add_argument("--worker", action="store_true", help="another client waits for a key meanwhile")
    parser.add_argument("--table", action="store_true", help="one row for each group of commands")
    options = parser.parse_args()
    ratios = []
    if not options.table:
        print(heading("command", "µs of CPU", "the peer's", "ratio", "request"))
    with running(options.cpu) as servers:
        clients = [Client(server) for server in servers]
        workers = [Client(server) for server in servers if options.worker]
        for worker in workers:
            worker.send(encode([b"BLPOP", b"jobs", b"0"]))
        for client in clients:
            client.run([encode([b"SCRIPT", b"LOAD", text]) for text in SCRIPTS.values()], 1)
            client.run([made(each, 0, random.Random()) for each in options.first.split("|") if each], 1)
        for case in cases():
            if not re.search(options.only, case[1]):
                continue
            rounds = [measure(clients, case, options) for _ in range(options.rounds)]
            if len(rounds[0]) == 1:
                continue
            ours, theirs, ratio = against_quicker(rounds)
            ratios.append((ratio, name_of(*case)))
            if not options.table:
                cells = (f"{each:.2f}" for each in (ours, theirs, ratio))
                print(row(name_of(*case), *cells, case[1][:80]), flush=True)
    if options.table:
        print(" · ".join(f"{name} {ratio:.2f}" for ratio, name in ratios))
    print(f"\nbeside {peers_named()}, {options.depth} in a pipeline; {summary(ratios)}")


if __name__ == "__main__":
    main()
