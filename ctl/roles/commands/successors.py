"""Gives verbs the comparison of a replica with its primary."""

import click

from ctl.roles.execute.successors import CompareReplica


def replica_comparison() -> CompareReplica:
    compare: CompareReplica = click.get_current_context().obj
    assert compare is not None, "ctl.cli provides it"
    return compare
