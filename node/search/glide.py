"""What Valkey GLIDE expects. It knows only valkey-search, whose replies are arrays in RESP3 too."""

from node.client.client import Client
from node.resp.encode import RESP2, Encoder


def is_glide(client: Client) -> bool:
    """Whether CLIENT SETINFO has named one of its libraries: GlidePy, GlideJava and so on."""
    return client.lib_name.startswith(b"Glide")


def encoder_for(client: Client) -> Encoder:
    """Returns the encoder for the replies of FT commands."""
    return RESP2 if is_glide(client) else client.reply
