"""Counts with their nouns, for messages."""


def plural(count: int, noun: str) -> str:
    """Formats a count with its noun: `1 key`, `2 keys`."""
    return f"{count} {noun}{'' if count == 1 else 's'}"
