"""Real Shoal nodes for the tests of other projects: see docs/testing.md. The names here are stable.

`setups.py` has the API. It runs in the test's process and imports only the standard library: `link.py` passes
each call to a supervisor, a process that does the work with ctl's modules. So a test may run any event loop,
freeze its time, or have a package named `node`. The supervisor removes the nodes and their files when the
link closes, also if the test's process was killed. Supervisors and nodes are forks: see `forks.py`.
"""

from shoal.testing.link import Error
from shoal.testing.options import Tls
from shoal.testing.setups import Cluster, Node, Sentinels, Server, Setup

__all__ = ["Cluster", "Error", "Node", "Sentinels", "Server", "Setup", "Tls"]
