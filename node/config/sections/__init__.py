"""The directives by subject. A module's docstring is its heading in the reference."""
