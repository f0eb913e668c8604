from node.config.config import Config
from node.dataset.changes import Changes
from node.dispatch.channels import Channels

class Notifications:
    def __init__(self, config: Config, changes: Changes, channels: Channels) -> None: ...
