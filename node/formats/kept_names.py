"""The names of a node's kept copies, for the node and for ctl. The last is used again when all are taken."""

KEPT_PREFIXES = ("kept-", "kept-2-", "kept-3-")
