"""Connections to nodes, and the sending of commands."""
