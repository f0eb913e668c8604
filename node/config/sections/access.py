"""Access."""

from node.config.declare import choice, integer, secret, text
from node.config.kinds import LONG_MAX

REQUIREPASS = secret("requirepass", "Password of the default user.")
ACLFILE = text("aclfile", "", "File that defines the ACL users.", mutable=False)
ACLLOG_MAX_LEN = integer("acllog-max-len", 128, "Entries ACL LOG keeps.", high=LONG_MAX)
ACL_PUBSUB_DEFAULT = choice(
    "acl-pubsub-default",
    ("allchannels", "resetchannels"),
    "resetchannels",
    "Channels a new user may use.",
)
ENABLE_PROTECTED_CONFIGS = choice(
    "enable-protected-configs",
    ("no", "yes", "local"),
    "no",
    "Who may change dir and dbfilename.",
    mutable=False,
)
ENABLE_DEBUG_COMMAND = choice(
    "enable-debug-command", ("no", "yes", "local"), "no", "Who may use DEBUG.", mutable=False
)
ENABLE_MODULE_COMMAND = choice(
    "enable-module-command",
    ("no", "yes", "local"),
    "no",
    "Who may use MODULE.",
    mutable=False,
)
