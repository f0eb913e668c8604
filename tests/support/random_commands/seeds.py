"""Which seeds a test runs: SHOAL_SEED is the first, SHOAL_RANDOM_COMMANDS the number of commands."""

import os


def seeds(commands_by_default: int, commands_per_seed: int, share: float = 1) -> range:
    """`share` is the part of SHOAL_RANDOM_COMMANDS that this test sends."""
    first = int(os.environ.get("SHOAL_SEED", "1"))
    wanted = os.environ.get("SHOAL_RANDOM_COMMANDS")
    commands = int(int(wanted) * share) if wanted else commands_by_default
    return range(first, first + max(-(-commands // commands_per_seed), 1))
