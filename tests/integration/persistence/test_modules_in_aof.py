"""A write through a module is replayed, or the node does not start."""

import signal

MODULE = """
from node.modules.api import *


@command(b"KEEP", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW)])
def keep(call, argv):
    call.db.put(argv[1], call.slot, b"kept")
    return OK
"""


def test_a_handler_that_crashes_in_the_replay_stops_the_start(ready_node, start_node, tmp_path):
    (module := tmp_path / "keeper.py").write_text(MODULE)
    options = ("--dir", str(tmp_path), "--loadmodule", str(module))
    node = ready_node(*options)
    assert node.connect().call("KEEP", "a") == b"OK"
    node.process.send_signal(signal.SIGTERM)
    node.exit_status()

    module.write_text(MODULE.replace("call.db.put", "call.db.put_all"))
    refused = start_node(*options)
    assert refused.exit_status() == 1
    assert "module 'keeper' failed in KEEP: AttributeError" in refused.log.read_text()

    module.write_text(MODULE)
    assert ready_node(*options).connect().call("GET", "a") == b"kept"
