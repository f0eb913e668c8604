"""Two clients transfer money between accounts, with WATCH and transactions. The total never changes."""

from functools import partial
from itertools import chain

from gossip.slots import key_slot
from random_commands.data_set import DataSet
from whole_cluster.connection import checked
from whole_cluster.effects import Effects
from whole_cluster.session import Session
from whole_cluster.workloads.base import Workload

_ACCOUNTS, _BALANCE = 4, 1000


class Bank(Workload):
    def start(self):
        self._accounts = [b"%b%d" % (self.prefix, number) for number in range(_ACCOUNTS)]
        self._open_accounts(self.session())
        self.session()
        return [partial(self._transfer, session) for session in self.sessions]

    def _open_accounts(self, session: Session) -> None:
        session.call("MSET", *chain(*((account, _BALANCE) for account in self._accounts)))

    def _is_exact(self) -> bool:
        return not self.expects(Effects.LOSES)

    def _transfer(self, session: Session) -> bool:
        """Returns whether the transaction ran."""
        payer, payee = self.rng.sample(self._accounts, 2)
        session.call("WATCH", payer, payee)
        attempt = partial(session.attempt, payer, on=session.current)
        read = ("MGET", *self._accounts)
        balances = dict(zip(self._accounts, self._audited(checked(read, attempt(read)[0])), strict=True))
        amount = self.rng.randrange(1, 50)
        writes = ("SET", payer, balances[payer] - amount), ("SET", payee, balances[payee] + amount)
        return checked(writes, attempt(("MULTI",), *writes, ("EXEC",))[-1]) is not None

    def _audited(self, values: list[bytes | None]) -> list[int]:
        balances = [int(value or 0) for value in values]
        assert sum(balances) == _ACCOUNTS * _BALANCE or not self._is_exact(), f"balances: {values}"
        return balances

    def finish(self) -> None:
        """The first transaction may still watch the keys of a transfer that was interrupted."""
        session = self.sessions[0]
        assert self._transfer(session) or self._transfer(session), "EXEC aborts though no key has changed"

    def verify(self, data: DataSet) -> None:
        self._audited([self.stored(data, account) for account in self._accounts])


class SpreadBank(Bank):
    """The accounts are on different shards. Two more clients need no WATCH, and at times reset them."""

    needs = {"proxy": True, "unsharded": False}
    pause_s = 0.005
    spans_shards = True

    def start(self):
        self.prefix = self.name + b":"
        return [*super().start(), *(partial(self._transfer_and_audit, self.session()) for _ in range(2))]

    def _transfer_and_audit(self, session: Session) -> None:
        payer, payee = self.rng.sample(self._accounts, 2)
        writes = self.rng.choice(([("DECRBY", payer, 7), ("INCRBY", payee, 7)], []))
        requests = ("MULTI",), *writes, *(("GET", account) for account in self._accounts), ("EXEC",)
        self._audited(checked(requests, session.send(payer, *requests)[-1])[len(writes) :])
        if self.rng.random() < 0.2:  # outside a transaction, MSET takes another path to the shards
            self._open_accounts(session)

    def finish(self) -> None:
        if not self._is_exact():
            self._open_accounts(self.sessions[-1])
        super().finish()

    def slots(self) -> set[int]:
        return set(map(key_slot, self._accounts))
