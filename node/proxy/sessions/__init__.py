"""A client's state on a proxy port, and its requests that wait, repeat or span shards."""
