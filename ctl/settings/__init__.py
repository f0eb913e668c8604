"""Directives and commands for all nodes: `set-config` and `call`."""
