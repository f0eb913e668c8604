"""Plays a range of seeds. Fails if one does, or if a safety rule has decided nothing in all of them."""

import gc
import sys
from argparse import ArgumentParser
from collections import Counter

from gossip.testing.durable.chaos import Theme, play

RULES = (
    "behind",
    "below floor",
    "earlier lease awaited",
    "grant withdrawn",
    "keys of barred slots deleted",
    "lease from replicas",
    "lease refused",
    "lower ballot refused",
    "minimum inherited",
    "no failover",
    "not in sync",
    "outdated candidate stopped",
    "outdated claim refused",
    "read below the floor",
    "replaced primary stopped",
    "shard taken back",
    "stand-in elected",
    "stream closed first",
    "unproven files",
    "unrecorded stream refused",
    "unusable data",
    "vote refused for a record",
)
"""Keys of `Core.decisions`."""


def main(args: list[str]) -> bool:
    """Returns whether the soak failed."""
    parser = ArgumentParser("python -m gossip.testing.durable", description=__doc__)
    parser.add_argument("first", type=int)
    parser.add_argument("end", type=int)
    parser.add_argument(
        "--theme", nargs="+", choices=[each.value for each in Theme], help="only these; rules may be idle"
    )
    parser.add_argument(
        "--default",
        action="store_true",
        help="only the default mode, mostly with several shards; rules may be idle",
    )
    options = parser.parse_args(args)
    themes = list(map(Theme, options.theme or Theme))
    totals = Counter({"failed": 0})
    for seed in range(options.first, options.end):
        theme = themes[seed % len(themes)]
        try:
            cluster = play(seed, theme, is_default=options.default)
            totals.update(cluster.counts + cluster.decisions(), passed=1)
            totals["seeds with transactions"] += bool(cluster.counts["transactions"])
        except Exception as error:  # noqa: BLE001 - a crash fails its seed, and the others go on
            totals["failed"] += 1
            print(f"seed {seed} ({theme.value}): {error!r}", flush=True)
    for name, count in sorted(totals.items()):
        print(f"{count:7} {name}")
    idle = [] if options.theme or options.default else [rule for rule in RULES if not totals[rule]]
    if idle:
        print(f"These rules never decided anything: {', '.join(idle)}")
    return bool(totals["failed"] or idle)


if __name__ == "__main__":
    gc.freeze()
    gc.set_threshold(500_000)  # a seed's objects live until it ends
    sys.exit(main(sys.argv[1:]))
