"""What INFO reports for fields that a service hands to it."""

from node.observe.info import Info, Provider, Sources


def info_fields(*groups: Sources | Provider) -> dict[str, object]:
    """Names and values of now."""
    info = Info()
    for fields in groups:
        info.add("section", fields)
    return dict(info.fields("section"))
