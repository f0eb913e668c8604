"""Scripts that run a generated request, whose arguments they get in ARGV."""

import re
from hashlib import sha1

from random_commands.values import Values

SCRIPTS = (
    b"return redis.call(unpack(ARGV))",
    b"return redis.pcall(unpack(ARGV))",
    b"redis.setresp(3) return redis.pcall(unpack(ARGV))",
    b"#!lua\nreturn redis.pcall(unpack(ARGV))",
)
DIGESTS = tuple(sha1(script).hexdigest().encode() for script in SCRIPTS)
LIBRARY = b"""#!lua name=random
local function run(keys, argv) return redis.pcall(unpack(argv)) end
redis.register_function('run', run)
redis.register_function{function_name='read', callback=run, flags={'no-writes'}}"""
_CALLS = (
    *[(b"EVAL", script) for script in SCRIPTS] * 2,
    *[(b"EVALSHA", digest) for digest in DIGESTS] * 2,
    *[(b"FCALL", b"run")] * 3,
    (b"EVAL_RO", SCRIPTS[1]),
    (b"EVALSHA_RO", DIGESTS[1]),
    (b"FCALL_RO", b"read"),
)
CALLERS = frozenset(name for name, _ in _CALLS)
_HEAD = 4
_KEY = re.compile(rb"[\w{}-]+:\d")
_REPLY_WITH_MAPS = frozenset(
    b"ARINFO LCS VINFO XINFO XREAD XREADGROUP BF.INFO CF.INFO CMS.INFO TOPK.INFO TDIGEST.INFO "
    b"TS.INFO TS.MGET TS.MRANGE TS.MREVRANGE TS.QUERYLABELS".split()
)
"""These are not called in RESP3, because Lua's tables have no defined order."""

LOADING = [[b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY], *([b"SCRIPT", b"LOAD", each] for each in SCRIPTS)]
"""The requests that EVALSHA and FCALL need first."""

_DUMP_AND_RESTORE = b"""local payload = redis.call('DUMP', KEYS[1])
return payload and redis.call('RESTORE', KEYS[2], 0, payload, 'REPLACE')"""


def in_script(values: Values, request: list[bytes]) -> list[bytes]:
    call = values.pick(_CALLS)
    if request[0] in _REPLY_WITH_MAPS and call[1] in (SCRIPTS[2], DIGESTS[2]):
        call = _CALLS[0]
    return [*call, b"1", values.key(), *request]


def dump_and_restore(values: Values) -> list[bytes]:
    """The generator sees no replies, so a script passes DUMP's payload to RESTORE."""
    return [b"EVAL", _DUMP_AND_RESTORE, b"2", values.key(), values.key()]


def unwrapped(request: list[bytes]) -> list[bytes]:
    """The request that a script of `in_script` runs; any other request as it is."""
    return request[_HEAD:] if request[0] in CALLERS and request[2] == b"1" else request


def with_declared_key(request: list[bytes]) -> list[bytes]:
    """Like `in_script`, but the script's text shows which key it touches, so workers run it side by side.

    A request that does not begin with a key is returned as it is.
    """
    if len(request) < 2 or not _KEY.fullmatch(request[1]):
        return request
    return [
        b"EVAL",
        b"return redis.pcall('%b', KEYS[1], unpack(ARGV, 3))" % request[0],
        b"1",
        request[1],
        *request,
    ]
