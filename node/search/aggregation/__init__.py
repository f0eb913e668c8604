"""FT.AGGREGATE, FT.CURSOR and FT.HYBRID. `plan.py` says how they work."""
