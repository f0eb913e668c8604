from collections.abc import Iterable

from node.client.blocks import Block
from node.client.client import Client

BEHIND: Block

def would_lose_replies(client: Client) -> bool: ...
def pace(clients: Iterable[Client], *, is_over: bool, are_writes_paused: bool) -> None: ...
