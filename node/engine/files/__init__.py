"""Values in RDB files and DUMP payloads: reading and writing them."""
