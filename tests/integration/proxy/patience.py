"""A server module that extends the proxy's fixed time limits, for tests in which none is to expire."""

from node.modules.api import OK, command
from node.proxy import service, shared_state
from node.proxy.commands import survey

NAME = "patience"

service.DRAIN_S *= 20
shared_state.WAIT_S *= 10
survey.BRIEF_TIMEOUT_S *= 10

command(b"PATIENCE", arity=1, group="module", since="1")(lambda _call, _argv: OK)  # a module needs one
