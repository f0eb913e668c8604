from ssl import SSLObject

class SslHandle:
    is_direct: bool

    def __init__(self, ssl_object: SSLObject) -> None: ...
