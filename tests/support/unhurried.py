"""Hypothesis without its limits on time, which a busy machine exceeds now and then, and with fixed examples.
If SHOAL_SEED is set, as in `make soak`, each run has new examples.

To be imported by the conftest.py of tests that use Hypothesis, and before them.
"""

import os

from hypothesis import HealthCheck, settings

settings.register_profile(
    "unhurried",
    settings.default,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize="SHOAL_SEED" not in os.environ,
)
settings.load_profile("unhurried")
