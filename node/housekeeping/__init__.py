"""Background work and shutdown."""
