"""msgpack in steps. A short list is taken for a record, whose items may be long lists of small rows."""

from __future__ import annotations

from io import BytesIO
from typing import Any

import msgpack

from node.base.steps import Steps

_STEP_BYTES = 1 << 16
_SHORT_ARRAYS = range(0x90, 0xA0)  # their first bytes
_LONG_ARRAYS = (0xDC, 0xDD)


def pack(value: Any) -> bytes:
    """Encodes a small value at once."""
    packed: bytes = msgpack.Packer(buf_size=4096).pack(value)
    return packed


def packed_bulk(value: Any) -> Steps[bytes]:
    """Encodes a list as a bulk string of RESP."""
    chunks = [bytearray()]
    yield from _pack(msgpack.Packer(buf_size=1024), value, chunks)
    out = BytesIO()
    out.write(b"$%d\r\n" % sum(map(len, chunks)))
    chunks.reverse()
    while chunks:
        out.write(chunks.pop())
        yield
    out.write(b"\r\n")
    return out.getvalue()


def _pack(packer: msgpack.Packer, items: Any, chunks: list[bytearray]) -> Steps[None]:
    chunks[-1] += packer.pack_array_header(len(items))
    is_record = len(items) < len(_SHORT_ARRAYS)
    for number, item in enumerate(items, 1):
        if is_record and isinstance(item, list | tuple):
            yield from _pack(packer, item, chunks)
        else:
            chunks[-1] += packer.pack(item)
        if len(chunks[-1]) >= _STEP_BYTES or not number % 1024:
            chunks.append(bytearray())
            yield


def unpacked_bulk(frame: bytes) -> Steps[Any]:
    """Decodes the result of `packed_bulk`."""
    start = frame.index(b"\n") + 1
    if len(frame) <= _STEP_BYTES:
        return msgpack.unpackb(frame[start:-2], strict_map_key=False)
    source = BytesIO(frame)
    source.seek(start)
    unpacker = msgpack.Unpacker(source, read_size=_STEP_BYTES, strict_map_key=False, max_buffer_size=0)
    return (yield from _unpack(unpacker, memoryview(frame)[start:]))


def _unpack(unpacker: msgpack.Unpacker, data: memoryview) -> Steps[Any]:
    start, items = unpacker.tell(), []
    if data[start] in _SHORT_ARRAYS:
        for _ in range(unpacker.read_array_header()):
            items.append((yield from _unpack(unpacker, data)))  # noqa: PERF401
    elif data[start] in _LONG_ARRAYS:
        for _ in range(unpacker.read_array_header()):
            items.append(unpacker.unpack())
            if unpacker.tell() - start >= _STEP_BYTES // 4:
                start = unpacker.tell()
                yield
    else:
        return unpacker.unpack()
    yield
    return items
