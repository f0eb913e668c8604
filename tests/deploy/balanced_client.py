"""Plain clients of one address, without timeouts or retries: balanced_client.py URL

Prints "connected" once a dozen connections have written, and waits for a line of input. Meanwhile a node is
lost. Prints "recovered" once each has found its earlier write and written again, if need be on another node.
"""

import sys
from contextlib import suppress

from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry

CLIENT_COUNT = 12


def write(client: Redis, key: str) -> bool:
    with suppress(RedisError):
        return bool(client.set(key, "after", get=True))
    return False


def main(url: str) -> None:
    options = {"socket_timeout": None, "socket_keepalive": False, "retry": Retry(NoBackoff(), 0)}
    clients = {f"key:{number}": Redis.from_url(url, **options) for number in range(CLIENT_COUNT)}
    for key, client in clients.items():
        client.set(key, "before")
    print("connected", flush=True)
    input()
    for key, client in clients.items():
        while not write(client, key):
            pass
    print("recovered", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
