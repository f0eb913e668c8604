class Counters:
    replication_input_bytes: int
    replication_output_bytes: int
    connections_received: int
    connections_rejected: int
    error_replies: int
    evicted_keys: int
    errors: dict[bytes, int]
    commands_processed: int
    commands_ns: int
    reads_processed: int
    writes_processed: int
    input_bytes: int
    output_bytes: int
    batches: int
    requests: int
    prefetched_batches: int
    prefetched_keys: int
    turns: int
    serving_turns: int
    turns_ns: int

    def reset_counters(self) -> None: ...
