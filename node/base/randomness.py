"""Random numbers for commands such as SPOP and RANDOMKEY: fast, not cryptographically secure.

A forked process is reseeded, so that nodes started together choose differently.
"""

from __future__ import annotations

import os
from random import Random

RNG = Random()
os.register_at_fork(after_in_child=RNG.seed)
