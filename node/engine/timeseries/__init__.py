"""Time series: samples in order of time, with labels and compaction rules."""
