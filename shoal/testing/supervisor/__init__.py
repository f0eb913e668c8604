"""The process that runs the nodes of one setup for a test; nothing here is imported by the test itself.

| file | responsibility |
|---|---|
| `serve.py` | answers the requests of `shoal.testing.link`, and cleans up when they end |
| `rig.py` | what all setups share: start, faults of processes, the clock, reset |
| `standalone.py`, `cluster.py`, `sentinel.py` | the three kinds of setup |
| `joining.py` | forms a cluster, adds a node to it, and waits for its nodes to agree |
| `launching.py` | has ctl start its nodes as forks |
| `cleaning.py` | empties a server, and finds out whether a test has changed more than its data |
| `ports.py` | reserves ports against other supervisors |
"""
