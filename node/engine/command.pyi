from typing import Any

class EngineHandler:
    def __call__(self, client: Any, argv: list[bytes]) -> bytes | int | tuple[int, list[bytes]]: ...
