from node.client.client import Client

class ReplyOrder:
    client: Client
    def close(self) -> None: ...

class Place:
    def fill(self, reply: bytes) -> None: ...
