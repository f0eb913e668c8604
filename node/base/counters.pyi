class Counters:
    commands_processed: int
    commands_ns: int
    reads_processed: int
    writes_processed: int
    input_bytes: int
    output_bytes: int
    batches: int
    requests: int
    approached_batches: int
    approached_keys: int
    turns: int
    serving_turns: int
    turns_ns: int

    def reset_counters(self) -> None: ...
