# cython: language_level=3, boundscheck=False, wraparound=False
"""HIMPORT: creates hashes from values alone, with fields that the connection has named before (`node.dispatch.fieldsets`)."""

from node.dispatch.call cimport Call, server_handler
from node.dispatch.fieldsets cimport import_hash, prepare

from node.dispatch.fieldsets import Fieldsets
from node.registry.help import help_reply
from node.registry.keyspec import key as key_at
from node.registry.spec import ALLOW_BUSY, DENYOOM, LOADING, NOSCRIPT, OW, STALE, UPDATE, WRITE, Route, command, compiled, container


cdef int himport_discard(Call call) except -1 with gil:
    return call.reply_integer(call.command.service.discard(call.client, call.arguments()[2]))


cdef int himport_discardall(Call call) except -1 with gil:
    return call.reply_integer(call.command.service.discard_all(call.client))


OF_HASHES = {"group": "hash", "categories": ["hash"], "since": "8.10.0"}
# A proxy port forwards HIMPORT SET even while its node is full, busy or has no data. That must not find former fields.
OF_CONNECTION = NOSCRIPT | LOADING | STALE | ALLOW_BUSY

container(b"HIMPORT", summary="Creates hashes that have the same fields, without repeating their names.", **OF_HASHES)
compiled(
    server_handler(prepare), b"HIMPORT|PREPARE", "Names a list of fields, for HIMPORT SET on this connection.",
    arity=-4, flags=OF_CONNECTION, complexity="O(N), N: fields", needs=Fieldsets, route=Route.HERE,
    tips=["request_policy:all_shards"], **OF_HASHES,
)
compiled(
    server_handler(import_hash), b"HIMPORT|SET", "Creates or replaces a hash, with a value for each field of a prepared fieldset.",
    arity=-5, flags=WRITE | DENYOOM | NOSCRIPT, keys=[key_at(2, OW | UPDATE)], complexity="O(N), N: fields", needs=Fieldsets,
    **OF_HASHES,
)
compiled(
    server_handler(himport_discard), b"HIMPORT|DISCARD", "Forgets a fieldset of this connection; returns whether it existed.",
    arity=3, flags=OF_CONNECTION, complexity="O(1)", needs=Fieldsets, route=Route.HERE,
    tips=["request_policy:all_shards"], **OF_HASHES,
)
compiled(
    server_handler(himport_discardall), b"HIMPORT|DISCARDALL", "Forgets all fieldsets of this connection, and returns their number.",
    arity=2, flags=OF_CONNECTION, complexity="O(N), N: fieldsets", needs=Fieldsets, route=Route.HERE,
    tips=["request_policy:all_shards"], **OF_HASHES,
)


@command(b"HIMPORT|HELP", arity=2, flags=LOADING | STALE, complexity="O(1)", route=Route.ANYWHERE, **OF_HASHES)
def himport_help(_client, _argv):
    """Describes the subcommands."""
    return help_reply("HIMPORT", [
        "PREPARE <fieldset> <field> [<field> ...]",
        "    Name a list of fields for this connection.",
        "SET <key> <fieldset> <value> [<value> ...]",
        "    Create or replace a hash, with a value for each field.",
        "DISCARD <fieldset>",
        "    Forget a fieldset.",
        "DISCARDALL",
        "    Forget all fieldsets.",
    ])
