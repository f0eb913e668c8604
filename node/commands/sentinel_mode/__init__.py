"""The commands that replace a node's in sentinel mode; only a process in that mode imports them."""
