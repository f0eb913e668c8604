"""`rebalance` after `add-node`."""

from typing import Any

from small_clusters import Create


def test_rebalance_names_the_option_that_a_new_primary_needs(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    ctl("add-node", "--yes")
    hint = f"--use-empty, 127.0.0.1:{port + 2} gets no slots"
    assert hint in ctl("rebalance")
    assert hint in ctl("rebalance", "--weight", f"{port}=2", "--dry-run")
    for options in (("--use-empty",), ("--weight", f"{port + 2}=0")):
        assert "--use-empty" not in ctl("rebalance", *options, "--dry-run")
