# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""The commands that run a script or a function, and SCRIPT EXISTS, which clients send before a pipeline of scripts.

See node.scripting.evaluation.
"""

from node.dispatch.call cimport Call, server_handler
from node.scripting.evaluation cimport Evaluation

from node.registry.keyspec import counted_keys
from node.registry.spec import (
    ACCESS, MAY_REPLICATE, NO_MANDATORY_KEYS, NOSCRIPT, READONLY, RO, RW, SKIP_MONITOR, STALE, UPDATE, Route, compiled,
)
from node.scripting.service import Scripting


cdef int eval_(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).eval(call, False, False)


cdef int eval_ro(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).eval(call, False, True)


cdef int evalsha(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).eval(call, True, False)


cdef int evalsha_ro(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).eval(call, True, True)


cdef int fcall(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).fcall(call, False)


cdef int fcall_ro(Call call) except -1 with gil:
    return (<Evaluation> call.command.service).fcall(call, True)


cdef int script_exists(Call call) except -1 with gil:
    cdef dict known = call.command.service.scripts.by_name
    cdef int arg
    call.reply_length(c"*", call.argc - 2)
    for arg in range(2, call.argc):
        name = call.argv[arg][:call.sizes[arg]]
        call.reply_integer(name in known or name.lower() in known)
    return 0


RUNS = NOSCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS
ALL = {"arity": -3, "group": "scripting", "complexity": "Depends on the script", "categories": ["scripting"], "needs": Scripting}
WRITES, READS = {"flags": RUNS | MAY_REPLICATE, **ALL}, {"flags": RUNS | READONLY, "since": "7.0.0", **ALL}
WORST = "We cannot tell how the keys will be used so we assume the worst, "
WRITTEN = [counted_keys(2, RW | ACCESS | UPDATE, WORST + "RW and UPDATE")]
READ = [counted_keys(2, RO | ACCESS, WORST + "RO and ACCESS")]

compiled(server_handler(eval_), b"EVAL", "Runs a script in Lua.", since="2.6.0", keys=WRITTEN, **WRITES)
compiled(server_handler(eval_ro), b"EVAL_RO", "Runs a script in Lua that may not write.", keys=READ, **READS)
compiled(
    server_handler(evalsha), b"EVALSHA", "Runs a script that the node knows, by its SHA-1.",
    since="2.6.0", keys=[counted_keys(2, RW | ACCESS | UPDATE)], **WRITES,
)
compiled(
    server_handler(evalsha_ro), b"EVALSHA_RO", "Runs a known script that may not write, by its SHA-1.",
    keys=[counted_keys(2, RO | ACCESS)], **READS,
)
compiled(server_handler(fcall), b"FCALL", "Runs a function of a loaded library.", since="7.0.0", keys=WRITTEN, **WRITES)
compiled(server_handler(fcall_ro), b"FCALL_RO", "Runs a function that is declared not to write.", keys=READ, **READS)
compiled(
    server_handler(script_exists), b"SCRIPT|EXISTS", "Returns for each SHA-1 whether the node knows such a script.",
    since="2.6.0", flags=NOSCRIPT, tips=("request_policy:all_shards", "response_policy:agg_logical_and"),
    route=Route.SESSION, **ALL | {"complexity": "O(N), N: scripts"},
)
