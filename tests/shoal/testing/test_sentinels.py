"""`shoal.testing.Sentinels`"""

from collections.abc import Callable

import redis

from shoal.testing import Sentinels


def test_clients_follow_fail_overs_and_reset_undoes_them(free_run: Callable[[int], int]) -> None:
    with Sentinels(port=free_run(5)) as setup:

        def ask(*command: str) -> object:
            sentinels = redis.Sentinel(setup.addresses)
            with sentinels.master_for(setup.name) as client:
                reply = client.execute_command(*command)
            for sentinel in sentinels.sentinels:
                sentinel.close()
            return reply

        first, second = setup.nodes
        assert setup.primary is first
        ask("SET", "key", "value")
        assert setup.failover() is second
        second.kill()
        setup.settle()
        assert (setup.primary, ask("GET", "key")) == (first, b"value")
        setup.reset()
        assert ask("DBSIZE") == 0
        ask("SET", "key", "value")
        setup.reset()
        assert ask("DBSIZE") == 0
