from ssl import SSLObject

class SslHandle:
    is_direct: bool
    server_name: bytes

    def __init__(self, ssl_object: SSLObject) -> None: ...
