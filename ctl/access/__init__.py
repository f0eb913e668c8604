"""Passwords, certificates and users: `rotate-password` and `rotate-certificates`."""
