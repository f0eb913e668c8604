from node.config.config import Config
from node.dispatch.channels import Channels
from node.keyspace.changes import Changes

class Notifications:
    def __init__(self, config: Config, changes: Changes, channels: Channels) -> None: ...
