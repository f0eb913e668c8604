from node.client.client import Client

class ReplyOrder:
    client: Client

class Place:
    def fill(self, reply: bytes) -> None: ...
