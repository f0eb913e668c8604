"""An edit of a node's own files overrides the cluster's user or directive."""

from pathlib import Path

from shoal import testing
from waiting import wait_until


def test_an_edit_outlasts_the_loading_or_saving_of_another_file(tmp_path: Path) -> None:
    (users := tmp_path / "users.acl").write_text("user app on nopass\n")
    (included := tmp_path / "included.conf").write_text("timeout 100\n")
    config = {"include": str(included), "aclfile": str(users)}
    with testing.Cluster(shards=1, replicas=0, config=config) as cluster:
        [node] = cluster.nodes
        node.call("CLUSTER", "SHARE", "CONFIG", "SET", "timeout", 200)
        included.write_text("timeout 300\n")
        node.call("ACL", "LOAD")
        node.restart()
        timeout = node.call("CONFIG", "GET", "timeout")[1]

        node.call("CLUSTER", "SHARE", "ACL", "SETUSER", "app", "+get")
        users.write_text("")
        node.call("CONFIG", "REWRITE")
        node.call("ACL", "LOAD")
        assert (timeout, node.call("ACL", "USERS")) == (b"300", [b"default"])


def test_a_new_node_keeps_an_edited_user_that_the_others_have_rewritten(tmp_path: Path) -> None:
    (users := tmp_path / "users.acl").write_text("")
    (copy := tmp_path / "copy.acl").write_text("user app on >new\n")
    with testing.Cluster(shards=1, replicas=0, node_config=[{"aclfile": str(users)}]) as cluster:
        [first] = cluster.nodes
        first.call("CLUSTER", "SHARE", "ACL", "SETUSER", "app", "on", ">old")
        users.write_text(copy.read_text())
        first.call("ACL", "LOAD")
        first.call("ACL", "SAVE")
        first.restart()
        joined = cluster.start_node(config={"aclfile": str(copy)})
        joined.call("CLUSTER", "MEET", "127.0.0.1", first.port)
        wait_until(lambda: joined.call("CLUSTER", "SHARED")[5], "it has the cluster's entries")
        assert joined.call("ACL", "LIST") == first.call("ACL", "LIST")
