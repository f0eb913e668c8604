"""The servers and files that `import` and `verify` read."""
