from typing import Any

from node.compiled.plane import Plane

def being_served(plane: Plane) -> tuple[Any, Any]: ...
