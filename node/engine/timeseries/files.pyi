"""Time series in RDB files. Importing this module registers the loader."""

class TimeSeries:
    def linked_keys(self) -> list[bytes]: ...
