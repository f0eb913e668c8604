"""Commands for keys of any type: deleting, inspecting, renaming, expiry, scanning a database."""
