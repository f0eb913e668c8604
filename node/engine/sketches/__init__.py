"""Probabilistic types: Bloom and cuckoo filters, count-min sketch, top-k and t-digest."""
