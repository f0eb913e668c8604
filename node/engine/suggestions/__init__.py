"""Dictionaries of suggestions for completing what a user types: FT.SUGADD and its like."""
