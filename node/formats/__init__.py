"""The RDB and AOF file formats, without I/O. Both the node and ctl use them."""
