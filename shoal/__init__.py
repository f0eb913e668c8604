"""The installed commands and the API for tests. Shoal itself is in `node`, `gossip` and `ctl`."""

OF_SHOAL = True
