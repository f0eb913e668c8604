"""The application of the Celery worker."""

import os
import socket
from pathlib import Path

from celery import Celery

app = Celery(broker=os.environ.get("QUEUE_URL"), backend=os.environ.get("QUEUE_URL"))
# As docs/proxy.md says.
app.conf.broker_channel_error_retry = True
app.conf.redis_socket_timeout = 10
app.conf.broker_transport_options = {
    "socket_timeout": 10,
    "socket_connect_timeout": 5,
    "socket_keepalive": True,
    "socket_keepalive_options": {
        socket.TCP_KEEPIDLE: 5,
        socket.TCP_KEEPINTVL: 5,
        socket.TCP_USER_TIMEOUT: 10_000,
    },
}


@app.task(name="double")
def double(number: int) -> int:
    return 2 * number


@app.task(name="touch")
def touch(path: str) -> None:
    Path(path).touch()
