"""The text of HELP."""

from collections.abc import Sequence
from difflib import get_close_matches
from textwrap import TextWrapper, fill

from ctl.errors import CtlError
from ctl.shell.plan.syntax import LOCAL_COMMANDS, CommandDoc, Manual

WIDTH = 80
KEYS = "Tab completes, Ctrl-R searches the history, and Ctrl-C interrupts a command."


def help_text(manual: Manual, topic: str) -> str:
    """Describes a command, a `@group`, or without a topic the shell. Raises CtlError."""
    topic = topic.upper()
    if not topic:
        groups = " ".join(sorted({f"@{doc.group}" for doc in manual.docs.values() if doc.group}))
        own = _columns([(doc.usage, doc.summary) for doc in LOCAL_COMMANDS])
        return f"{KEYS}\n\n{own}\n\n{fill(f'Groups: {groups}', break_on_hyphens=False)}"
    in_group = [doc for doc in manual.docs.values() if f"@{doc.group.upper()}" == topic]
    if several := in_group or manual.below(topic):
        return _columns([(doc.name, doc.summary) for doc in several])
    doc = manual.docs.get(topic)
    if doc and (manual.has_syntax or doc.summary):
        return _described(doc)
    if not manual.has_syntax:
        raise CtlError("help needs COMMAND DOCS, which the server lacks or denies to this user")
    close = get_close_matches(topic, manual.docs, n=2)
    raise CtlError(f"no command or group {topic}", f"Did you mean {' or '.join(close)}?" if close else "")


def _described(doc: CommandDoc) -> str:
    facts = {"Group": doc.group, "Since": doc.since, "Complexity": doc.complexity}
    usage = doc.usage
    if len(usage) > 2 * WIDTH:
        wrapper = TextWrapper(WIDTH, " " * 4, " " * 8, break_long_words=False, break_on_hyphens=False)
        usage = "\n".join([doc.name, *(wrapper.fill(str(term)) for term in doc.terms)])
    return "\n  ".join([usage, doc.summary, *(f"{name}: {fact}" for name, fact in facts.items() if fact)])


def _columns(rows: Sequence[tuple[str, str]]) -> str:
    width = max(len(name) for name, _ in rows)
    return "\n".join(f"{name:{width}}  {text}" for name, text in rows)
