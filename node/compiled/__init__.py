"""The compiled code that serves clients, and Python's interface to the engine: see README.md."""
