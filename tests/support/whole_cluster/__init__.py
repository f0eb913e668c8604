"""The seeded test of a whole cluster against one server; tests/whole/README.md has the reading order."""
