"""Defaults of new filters and time series."""

from node.config import checks
from node.config.declare import choice, integer, special
from node.config.kinds import LONG_MAX, MB, Number

BF_ERROR_RATE = special("bf-error-rate", Number(), 0.01, "Error rate of a Bloom filter.", checks.probability)
BF_INITIAL_SIZE = integer("bf-initial-size", 100, "Capacity of a Bloom filter.", low=1, high=1 << 30)
BF_EXPANSION_FACTOR = integer("bf-expansion-factor", 2, "EXPANSION of a Bloom filter.", high=32768)
CF_INITIAL_SIZE = integer("cf-initial-size", 1024, "Capacity of a cuckoo filter.", low=2, high=1 << 30)
CF_BUCKET_SIZE = integer("cf-bucket-size", 2, "BUCKETSIZE of a cuckoo filter.", low=1, high=255)
CF_MAX_ITERATIONS = integer("cf-max-iterations", 20, "MAXITERATIONS of a cuckoo filter.", low=1, high=65535)
CF_EXPANSION_FACTOR = integer("cf-expansion-factor", 1, "EXPANSION of a cuckoo filter.", high=32768)
CF_MAX_EXPANSIONS = integer(
    "cf-max-expansions", 32, "Layers at which any cuckoo filter refuses new items.", low=1, high=65536
)
TS_RETENTION_POLICY = integer("ts-retention-policy", 0, "RETENTION of a time series.", high=LONG_MAX)
TS_DUPLICATE_POLICY = choice(
    "ts-duplicate-policy",
    ("block", "first", "last", "min", "max", "sum"),
    "block",
    "DUPLICATE_POLICY of a time series.",
)
TS_CHUNK_SIZE_BYTES = integer(
    "ts-chunk-size-bytes", 4096, "CHUNK_SIZE of a time series.", low=48, high=MB, check=checks.multiple_of_8
)
TS_IGNORE_MAX_TIME_DIFF = integer("ts-ignore-max-time-diff", 0, "Time of a series' IGNORE.", high=LONG_MAX)
TS_IGNORE_MAX_VAL_DIFF = special("ts-ignore-max-val-diff", Number(), 0.0, "Value of a series' IGNORE.")
