"""Unix time and steady time, read once before a batch of commands so that a command costs no system call."""

from node.compiled.clock import Clock as Clock  # re-exported
