"""How the named voters spread and change."""
