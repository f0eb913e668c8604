"""msgpack in steps. A short list is taken for a record, whose items may be long lists of small rows."""

from collections.abc import Callable, Iterator
from io import BytesIO
from typing import Any

import msgpack

from node.base.steps import Steps, joined

_STEP_BYTES = 1 << 16
_OBJECT_BYTES = 64
_SHORT_ARRAYS = range(0x90, 0xA0)  # their first bytes
_LONG_ARRAYS = (0xDC, 0xDD)


class _Buffers:
    """Charges for msgpack's buffer, which grows to twice the longest item."""

    def __init__(self, charge: Callable[[int], None]) -> None:
        self._charge = charge
        self.size_bytes = 0

    def hold(self, item_bytes: int) -> None:
        if 2 * item_bytes > self.size_bytes:
            self._charge(2 * item_bytes - self.size_bytes)
            self.size_bytes = 2 * item_bytes


def pack(value: Any) -> bytes:
    """Encodes a small value at once."""
    packed: bytes = msgpack.Packer(buf_size=4096).pack(value)
    return packed


def packed_bulk(items: list[Any], charge: Callable[[int], None]) -> Steps[bytes]:
    """Encodes a list as a bulk string of RESP."""
    chunks, chunk, buffers = [], bytearray(), _Buffers(charge)
    for number, piece in enumerate(_pieces(msgpack.Packer(buf_size=4096), items), 1):
        chunk += piece
        if len(chunk) >= _STEP_BYTES or not number % 512:
            charge(2 * len(chunk))
            buffers.hold(len(piece))
            chunks.append(bytes(chunk))
            chunk.clear()
            yield
    chunks.append(bytes(chunk))
    return (yield from joined(chunks, b"$%d\r\n" % sum(map(len, chunks)), b"\r\n"))


def _pieces(packer: msgpack.Packer, value: Any) -> Iterator[bytes]:
    if isinstance(value, list | tuple) and len(value) < len(_SHORT_ARRAYS):
        yield packer.pack_array_header(len(value))
        for item in value:
            yield from _pieces(packer, item)
    elif isinstance(value, list):
        yield packer.pack_array_header(len(value))
        yield from map(packer.pack, value)
    else:
        yield packer.pack(value)


def unpacked_bulk(frame: bytes, charge: Callable[[int], None]) -> Steps[Any]:
    """Decodes the result of `packed_bulk`."""
    start = frame.index(b"\n") + 1
    if len(frame) <= _STEP_BYTES // 8:
        return msgpack.unpackb(frame[start:-2], strict_map_key=False)

    def charged(items: list[Any]) -> list[Any]:
        charge(_OBJECT_BYTES * (len(items) + 1))
        return items

    charge(2 * len(frame))
    source = BytesIO(frame)
    source.seek(start)
    unpacker = msgpack.Unpacker(
        source, read_size=_STEP_BYTES, strict_map_key=False, max_buffer_size=0, list_hook=charged
    )
    buffers = _Buffers(charge)
    value = yield from _unpack(unpacker, memoryview(frame)[start:], charge, buffers)
    charge(-len(frame) - buffers.size_bytes)
    return value


def _unpack(
    unpacker: msgpack.Unpacker, data: memoryview, charge: Callable[[int], None], buffers: _Buffers
) -> Steps[Any]:
    start, items = unpacker.tell(), []
    if data[start] in _SHORT_ARRAYS:
        for _ in range(unpacker.read_array_header()):
            items.append((yield from _unpack(unpacker, data, charge, buffers)))  # noqa: PERF401
    elif data[start] in _LONG_ARRAYS:
        count = unpacker.read_array_header()
        charge(_OBJECT_BYTES * count)
        for _ in range(count):
            items.append(unpacker.unpack())
            if unpacker.tell() - start >= _STEP_BYTES // 4:
                buffers.hold(unpacker.tell() - start)
                start = unpacker.tell()
                yield
    else:
        value = unpacker.unpack()
        buffers.hold(unpacker.tell() - start)
        return value
    yield
    return items
