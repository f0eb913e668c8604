"""The reference of INFO, from info.toml. A test compares that file with the replies of real nodes."""

from collections.abc import Iterator

from tools.docs.markup import code_list, descriptions, heading_link, table

_INTRODUCTION = """\
The fields of `INFO [section ...]` on a node's own port. A proxy port
[combines those of all nodes](../proxy-commands.md#statistics).

Sizes are in bytes, and a field that ends in `_human` repeats one with a unit. Counters start with the
process; `CONFIG RESETSTAT` resets most of them. `<…>` is a variable part of a name. Fields that are always 0
exist for tools that expect those of Redis and Valkey."""


def blocks() -> Iterator[str]:
    sections = descriptions("info")
    yield "# INFO fields"
    yield _INTRODUCTION
    yield " · ".join(map(heading_link, sections))
    for section, fields in sections.items():
        yield f"## {section}"
        if note := fields.pop("", ""):
            yield note
        yield table(("field", "meaning"), ((code_list(key.split()), text) for key, text in fields.items()))
