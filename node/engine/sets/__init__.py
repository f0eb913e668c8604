"""Sets: their storage, commands and RDB format."""
