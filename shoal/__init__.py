"""The installed commands. Shoal itself is in three packages: `node`, `gossip` and `ctl`."""

OF_SHOAL = True
