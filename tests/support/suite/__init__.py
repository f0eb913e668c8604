"""Which tests run where: the suites, what CI runs for a change, and the division among processes."""
