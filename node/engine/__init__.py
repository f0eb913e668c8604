"""All code that touches data, compiled: see README.md beside this file."""
