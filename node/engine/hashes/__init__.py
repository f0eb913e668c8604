"""Hashes: fields with values. Each field may have its own expiry time."""
