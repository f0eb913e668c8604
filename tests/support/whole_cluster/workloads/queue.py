"""A producer pushes numbered jobs, and a consumer blocks for them. Each arrives once, and in order."""

from random_commands.data_set import DataSet
from whole_cluster.effects import Effects
from whole_cluster.workloads.base import Workload


class Queue(Workload):
    def start(self):
        self._producer, self._consumer = self.session(), self.session()
        self._consumer.blocks_s = 0.3
        self._pushed: list[int] = []
        self._popped: list[int] = []
        self._unanswered_pops = 0
        return [self._produce, self._consume]

    def _produce(self) -> None:
        if self.rng.random() < 0.3:  # so that the consumer is usually blocked
            self._producer.call("RPUSH", self.prefix, job := self.next_number())
            self._pushed.append(job)

    def _consume(self) -> None:
        self._unanswered_pops += 1
        keys = self.prefix + b"urgent", self.prefix
        if reply := self._consumer.call("BLPOP", *keys, self._consumer.blocks_s):
            self._popped.append(int(reply[1]))
        self._unanswered_pops -= 1

    def verify(self, data: DataSet) -> None:
        if self.expects(Effects.LOSES):
            return
        found, pushed = [*self._popped, *map(int, self.stored(data, self.prefix) or ())], set(self._pushed)
        assert len(set(found)) == len(found), f"a job was delivered twice: {found}"
        confirmed = [job for job in found if job in pushed]
        assert confirmed == sorted(confirmed), f"jobs are out of order: {confirmed}"
        lost = pushed - set(found)
        assert len(lost) <= self._unanswered_pops, f"these jobs are lost: {sorted(lost)}"
        self._pushed, self._unanswered_pops = confirmed, 0
