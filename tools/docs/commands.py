"""The reference of commands, from their declarations and `node.registry.syntaxes`."""

import textwrap
from collections import defaultdict
from collections.abc import Iterator

from node.commands import load_all, load_for_sentinels
from node.registry.built_in_modules import module_of
from node.registry.keyspec import Range
from node.registry.spec import DECLARED, FOR_SENTINELS, CommandSpec, Route
from node.registry.syntax import Argument
from node.registry.syntaxes import arguments_of
from tools.docs.markup import code_block, code_list, descriptions, escape, heading_link

_INTRODUCTION = """\
Every command, with its syntax, its ACL categories and its behaviour on a [proxy port](../proxy.md).
`COMMAND DOCS` and `COMMAND INFO` report the same declarations. [Compatibility](../compatibility.md) lists the
differences from Redis and Valkey, and [Commands on the proxy port](../proxy-commands.md) the limits there.

`[a]` is optional, `<a | b>` is a choice, and `...` repeats. The *client's node* is the one that accepted the
connection. All keys of an [unsharded database](../unsharded-databases.md) are in one slot."""

_TEXTS = descriptions("commands")
PROXY_TEXTS = {name: text for names, text in _TEXTS["proxy"].items() for name in names.split()}


def blocks() -> Iterator[str]:
    load_all()
    load_for_sentinels()
    groups: dict[str, list[CommandSpec]] = defaultdict(list)
    for spec in DECLARED:
        groups[_TEXTS["groups"][module_of(spec) or spec.group]].append(spec)
    groups["Sentinel mode"] = [spec for spec in FOR_SENTINELS if spec.name.startswith(b"SENTINEL")]
    yield "# Commands"
    yield _INTRODUCTION
    yield " · ".join(map(heading_link, _TEXTS["groups"].values()))
    for title in _TEXTS["groups"].values():
        yield f"## {title}"
        for spec in sorted(groups[title], key=_name):
            if spec.handler is not None:
                yield from _entry(spec)


def _name(spec: CommandSpec) -> str:
    return spec.name.decode().replace("|", " ")


def _entry(spec: CommandSpec) -> Iterator[str]:
    yield f"### {escape(_name(spec))}"
    yield code_block(textwrap.fill(syntax(spec), 80, subsequent_indent="  ", break_on_hyphens=False))
    yield escape(spec.summary)
    facts = {
        "Deprecated in favour of": escape(spec.replaced_by.replace("`!", "`")),
        "Complexity": escape(spec.complexity),
        "ACL": code_list(sorted(spec.acl_categories())),
        "Proxy port": "" if spec in FOR_SENTINELS else _on_proxy_port(spec),
    }
    yield "\n".join(f"- {label}: {text}" for label, text in facts.items() if text)


def _on_proxy_port(spec: CommandSpec) -> str:
    if text := PROXY_TEXTS.get(spec.name.decode()):
        return text
    if spec.route == Route.SESSION:
        raise LookupError(f"Describe {_name(spec)} under [proxy] in tools/docs/commands.toml")
    if spec.route is not None:
        return _TEXTS["routes"][spec.route.name]
    has_one_key = spec.find_keys is None and [key.find for key in spec.keys] == [Range()]
    return _TEXTS["routes"]["one key" if has_one_key else "several keys"]


def syntax(spec: CommandSpec) -> str:
    """Returns a command's syntax in the notation of Valkey's manual."""
    arguments = " ".join(map(_argument, arguments_of(spec.name.decode().lower())))
    return f"{_name(spec)} {arguments or _TEXTS['syntax'].get(spec.name.decode(), '')}".strip()


def _argument(argument: Argument) -> str:
    token = '""' if argument.token == "" else argument.token or ""
    parts = list(map(_argument, argument.parts))
    if argument.kind == "oneof":
        value = " | ".join(parts)
        if token or argument.multiple or not argument.optional:
            value = f"<{value}>"
    else:
        value = "" if argument.kind == "pure-token" else " ".join(parts) or argument.shown or argument.name
    text = f"{token} {value}".strip()
    if argument.multiple:
        repeated = text if argument.repeats_token else value or token
        text += " ..." if argument.kind == "oneof" and not token else f" [{repeated} ...]"
    return f"[{text}]" if argument.optional else text
