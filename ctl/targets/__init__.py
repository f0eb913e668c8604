"""`ctl cluster targets`: where Prometheus finds the nodes' metrics."""
