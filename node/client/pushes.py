"""Messages to clients that are not replies: published messages and other pushes.

A message must not land in the middle of a reply. So a message to the client whose command is running is held
until that command's reply is out (for EXEC, the reply of the whole transaction). The same goes for a blocked
client that is served during that command. All other messages are queued at once and sent after the turn's
replies (`Transport.push`), so that even very many messages delay no reply.

Source: https://redis.io/docs/reference/protocol-spec/, "RESP3 Pushes".
"""

from __future__ import annotations

from node.client.session import Session


class Pushes:
    """`current` is the session being served, and `held` the messages to send after its reply; the dispatcher
    maintains both. `waiter` and `behind` are the same for a blocked client that is being served;
    node.dispatch.blocking maintains those.
    """

    __slots__ = ("behind", "current", "held", "waiter")

    def __init__(self) -> None:
        self.current: Session | None = None
        self.held: list[bytes] = []
        self.waiter: Session | None = None
        self.behind: list[bytes] = []

    def send(self, session: Session, data: bytes) -> None:
        if session is self.current:
            self.held.append(data)
        elif session is self.waiter:
            self.behind.append(data)
        else:
            session.transport.push(data)
