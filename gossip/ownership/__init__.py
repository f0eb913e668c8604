"""Which node owns a slot."""
