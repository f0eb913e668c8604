"""A node that missed the cluster's first password could not prove itself, and would stay open."""

import pytest

from shoal import testing


def test_the_first_password_needs_every_node() -> None:
    with testing.Cluster(shards=1, replicas=1) as cluster:
        primary, replica = cluster.nodes
        replica.kill()
        primary.call("CLUSTER", "SHARE", "ACL", "SETUSER", "default", "-debug")
        before = primary.call("ACL", "LIST")
        for change in ("CONFIG SET requirepass p", "ACL SETUSER default >p", "ACL SETUSER default off"):
            with pytest.raises(testing.Error, match=f"{replica.address} does not answer"):
                primary.call("CLUSTER", "SHARE", *change.split())
        assert primary.call("ACL", "LIST") == before

        replica.restart()
        cluster.settle()
        primary.call("CLUSTER", "SHARE", "ACL", "SETUSER", "default", "-acl|setuser")
