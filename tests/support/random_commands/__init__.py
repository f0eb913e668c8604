"""Random commands, derived from the command table; tests/random/README.md has the reading order.

for name, value in directives(seed):
    client.config_set(name, value)
for request in itertools.islice(Generator(seed, prefix=b"{tag}", deterministic=False), 1000):
    ...
"""

from random_commands.generator import Generator, Request, Step
from random_commands.settings import directives
from random_commands.shrinking import shown, shrink

__all__ = ["Generator", "Request", "Step", "directives", "shown", "shrink"]
