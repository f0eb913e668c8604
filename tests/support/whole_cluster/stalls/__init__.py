"""Stalls, pauses and lagging replicas at default timeouts. tests/whole/README.md has the rules."""
