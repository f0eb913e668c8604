"""RESTORE in the cases where the engine's handler leaves the payload to Python, or key access is tracked."""

from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.engine.files.reading import NO_MEMORY
from node.engine.keys.restoring import last_lru_options, restore_with
from node.formats.rdb.errors import DumpFooterError, RdbError, RdbUnsupportedError
from node.key_migration.restore_jobs import RestoredValue, RestoreJobs
from node.observe.access import AccessRecorder
from node.registry.command import Command


class RestoreHandler:
    """Wraps the command's handler, `func`, which signals when it needs the value to be loaded."""

    __slots__ = ("_accesses", "_loads", "func")

    def __init__(self, loads: RestoreJobs, accesses: AccessRecorder, command: Command) -> None:
        self._loads = loads
        self._accesses = accesses
        self.func = command.run

    def __call__(self, client: Client, argv: list[bytes]) -> bytes | Block:
        reply = self.func(client, argv)
        if type(reply) is not bytes:
            loaded = self._load(client, argv[3])
            if isinstance(loaded, Block):
                return loaded
            reply = restore_with(self.func, client, argv, loaded.value, loaded.payload)
        self._accesses.restore(client.db, argv[1], *last_lru_options())
        return reply

    def _load(self, client: Client, payload: bytes) -> RestoredValue | Block:
        try:
            return self._loads.load(client, payload, client.may_block)
        except DumpFooterError:
            raise CommandError(b"ERR DUMP payload version or checksum are wrong") from None
        except RdbUnsupportedError as unsupported:
            raise CommandError(b"ERR Bad data format: %b" % unsupported.text.encode()) from None
        except RdbError as error:
            if error.text == NO_MEMORY:
                raise CommandError(f"OOM {NO_MEMORY}".encode()) from None
            raise CommandError(b"ERR Bad data format") from None
