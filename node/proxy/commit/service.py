"""Puts the table, the answers and the resolver together. A node without a proxy port has them too."""

from collections.abc import Callable

from gossip.member import Member
from gossip.messages import COMMIT_NOTES
from node.cluster.notes import Notes
from node.cluster.service import Cluster
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog
from node.dispatch.reservations import Reservations
from node.observe.info import Of, Provider, Size, Sources, only_if
from node.proxy.commit.answers import Answers, Participant
from node.proxy.commit.resolver import Resolver
from node.proxy.commit.running import PartRunner
from node.proxy.commit.table import PreparedParts
from node.replication.service import Replication


class AtomicCommit:
    def __init__(
        self,
        context: NodeContext,
        *,
        cluster: Cluster,
        replication: Replication,
        reservations: Reservations,
        propagation: PropagationLog,
        runner: PartRunner,
        lacking: Callable[[], list[Member]],
    ) -> None:
        core, notes = cluster.core, Notes(context.timers, cluster, COMMIT_NOTES)
        self.table = table = PreparedParts(
            context, core=core, reservations=reservations, propagation=propagation, runner=runner
        )
        participant = Participant(core, notes, table)
        answers = Answers(context, participant, reservations=reservations, replication=replication)
        self.resolver = Resolver(context, participant, answers=answers, lacking=lacking)
        cluster.host.undecided_parts = table.undecided
        cluster.on_note[COMMIT_NOTES] = notes.received
        cluster.on_routes_changed.append(self.resolver.hurry)
        context.databases[0].on_mark.append(table.follow)
        replication.on_role_change += [table.role_changed, self.resolver.forget_questions]

    def info_stats(self) -> Sources:
        return {
            "prepared_transactions": Size(self.table.parts),
            "undecided_transactions": Size(self.table.undecided),
            "remembered_transactions": Size(self.table.marks),
            "resolved_transactions": Of(self.resolver, "resolved_count"),
        }

    def info_undecided(self) -> Provider:
        return only_if(self.resolver.undecided_fields, Of(self.table, "undecided"))
