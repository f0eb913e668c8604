"""A radix tree of functions by key prefix, so that a write pays only for the indexes that cover its key.

It is made of lists, which `effects.pyx` reads without the GIL. A node has its whole prefix, its functions,
the byte that follows the prefix in each child, and then the children. A tree without functions is empty.
"""

from collections.abc import Callable
from typing import Any

Tree = list[Any]

_PREFIX, _FUNCTIONS, _NEXT_BYTES, _FIRST_CHILD = range(4)


def add_function(tree: Tree, prefix: bytes, function: Callable[[bytes], None]) -> None:
    if not tree:
        tree += b"", [], b""
    node = tree
    while (size := len(node[_PREFIX])) < len(prefix):
        if prefix[size] not in node[_NEXT_BYTES]:
            node[_NEXT_BYTES] += prefix[size : size + 1]
            node.append([prefix, [], b""])
        node = node[_FIRST_CHILD + node[_NEXT_BYTES].index(prefix[size])]
        if not prefix.startswith(node[_PREFIX]):
            shared = _common_prefix(prefix, node[_PREFIX])
            node[:] = shared, [], node[_PREFIX][len(shared) :][:1], node.copy()
    node[_FUNCTIONS].append(function)


def _common_prefix(one: bytes, other: bytes) -> bytes:
    for at, (byte, other_byte) in enumerate(zip(one, other, strict=False)):
        if byte != other_byte:
            return one[:at]
    return one[: len(other)]


def remove_function(tree: Tree, prefix: bytes, function: Callable[[bytes], None]) -> None:
    node, parent, at = tree, tree, 0
    while (size := len(node[_PREFIX])) < len(prefix):
        parent, at = node, node[_NEXT_BYTES].index(prefix[size])
        node = parent[_FIRST_CHILD + at]
    node[_FUNCTIONS].remove(function)
    if node is not tree and not node[_FUNCTIONS] and not node[_NEXT_BYTES]:
        node = parent
        node[_NEXT_BYTES] = node[_NEXT_BYTES][:at] + node[_NEXT_BYTES][at + 1 :]
        del node[_FIRST_CHILD + at]
    if node is not tree and not node[_FUNCTIONS] and len(node[_NEXT_BYTES]) == 1:
        node[:] = node[_FIRST_CHILD]
    if not tree[_FUNCTIONS] and not tree[_NEXT_BYTES]:
        tree.clear()
