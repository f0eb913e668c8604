"""Scanning, reading, comparing and routing keys."""
