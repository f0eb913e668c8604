"""Runs a prepared part without its link, perhaps on another node than the one that has checked it."""

from collections.abc import Callable

from node.acl.service import Acl
from node.client.client import Client
from node.context import NodeContext
from node.dispatch.dispatcher import Dispatcher
from node.proxy.commit import entries
from node.registry.command import Command
from node.resp.encode import array, bulk, command
from node.scripting.scripts import ScriptCache

_BY_HASH = (b"EVALSHA", b"EVALSHA_RO")


class PartRunner:
    def __init__(
        self,
        context: NodeContext,
        *,
        acl: Acl,
        scripts: ScriptCache,
        new_client: Callable[[int], Client],
        dispatcher: Callable[[], Dispatcher],
    ) -> None:
        self._client_ids = context.clients.next_ids
        self._acl, self._scripts = acl, scripts
        self._new_client, self._dispatcher = new_client, dispatcher

    def context_of(self, link: Client, requests: list[tuple[Command, list[bytes]]]) -> bytes:
        """Encoded. `requests` may be empty if each uses only the command and the keys that it names."""
        if not requests:
            return b"*2\r\n%b$0\r\n\r\n" % bulk(link.user)
        names = {argv[1].lower() for cmd, argv in requests if cmd.name in _BY_HASH}
        texts = [script.text for script in map(self._scripts.by_name.get, names) if script is not None]
        rules = b"" if link.permissions is None else self._acl.rules_of(link)
        return command([link.user, rules, *texts])

    def run(self, entry: bytes, link: Client | None, first: Callable[[], None]) -> bytes:
        """Calls `first` and runs the requests, as one unit. Returns the reply for the link's EXEC."""
        dispatcher, header = self._dispatcher(), entries.header_of(entry)
        context, requests = entries.body_of(entry)
        client = self._new_client(next(self._client_ids))
        client.origin_id, client.now_ms = entries.client_of(header.name), header.since_ms
        client.db = client.databases[header.database]
        if link is not None:
            client.speak(link.reply)
        for text in context.scripts:
            self._scripts.adopt(text, keep=False)
        known = [(cmd, argv) for argv in requests if (cmd := dispatcher.table.resolve(argv))]
        with self._acl.acting_as(client, context.user, context.rules), dispatcher.unit(client):
            first()
            replies = dispatcher.run_reserved(client, known)
        dispatcher.apply_changes()
        return array(replies)
