"""The reference of directives, from `node.config.table`."""

from collections.abc import Iterable, Iterator
from typing import Any

from node.config import table as declared
from node.config.__main__ import cells
from node.config.directive import Directive
from tools.docs.markup import escape, heading_link, table

_INTRODUCTION = """\
Set a directive in the configuration file (`maxmemory 1gb`), on the command line (`--maxmemory 1gb`), with
`CONFIG SET` on a running node, or with `ctl cluster set-config` on all nodes. A name in parentheses is an
alias. CONFIG SET changes a *protected* directive only if `enable-protected-configs` allows it.

These are a node's own defaults. `ctl cluster create` and the files in `deploy/` override some."""
_WITHOUT_EFFECT = """\
A node accepts these so that it can start from a file of Redis or Valkey. If one is not at its default, the
node logs a warning and lists it in `directives_without_effect` of INFO."""
FILE_ONLY = {
    "include PATH": "Reads other files; PATH may have wildcards.",
    "loadmodule PATH [ARGUMENT ...]": "Loads a [module](../modules.md).",
    "rename-command NAME NEW-NAME": 'Renames a command; `""` disables it.',
    "sentinel SETTING ...": "Configures a [sentinel](../sentinel.md), as in Redis's `sentinel.conf`.",
    "user NAME [RULE ...]": "Defines a user, with the rules of ACL SETUSER.",
}


def blocks() -> Iterator[str]:
    sections = {str(module.__doc__).removesuffix("."): each for module, each in declared.SECTIONS.items()}
    yield "# Directives"
    yield _INTRODUCTION
    yield " · ".join(map(heading_link, [*sections, "Only at startup", "Without effect"]))
    for title, directives in sections.items():
        yield f"## {title}"
        yield _table("meaning", (each for each in directives if not each.warning))
    yield "## Only at startup"
    yield "These lines may be repeated. CONFIG GET and CONFIG SET do not know them."
    yield table(("line", "meaning"), ((f"`{line}`", text) for line, text in FILE_ONLY.items()))
    yield "## Without effect"
    yield _WITHOUT_EFFECT
    yield _table("reason", (each for each in declared.TABLE if each.warning))


def _table(last_column: str, directives: Iterable[Directive[Any]]) -> str:
    shown = (each for each in directives if not each.hidden)
    rows = ((*cells(each), escape(each.ignored or each.later or each.doc)) for each in shown)
    return table(("directive", "values", "default", "CONFIG SET", last_column), rows)
