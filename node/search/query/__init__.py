"""The query language, its evaluation, and FT.SEARCH."""
