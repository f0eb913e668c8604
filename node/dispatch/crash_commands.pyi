from typing import Any

from node.compiled.plane import Plane

def watch(
    planes: list[Plane],
    requests: list[tuple[Any, list[bytes]]],
    command_class: type,
    with_secrets: tuple[bytes, ...],
) -> None: ...
def hide_arguments(hides: bool) -> None: ...
