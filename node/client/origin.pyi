from node.client.client import Client

class LinkedClient(Client):
    origin: bytes

def origin_of(client: Client) -> tuple[bytes, bytes]: ...
def author_of(client: Client) -> str: ...
