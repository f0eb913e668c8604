"""Indexes of hashes and JSON documents, and the FT commands: see README.md."""
