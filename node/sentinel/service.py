"""A sentinel in a process: drives `gossip.sentinel` and carries out its effects.

There is one driver and no concurrency. Every event is passed to the core, and then `carry_out` runs its
effects in order, writing sentinel.conf first. While that file cannot be written we send nothing that would
commit us: no vote and no vote request.

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
"""

import os
import socket
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from random import Random

import trio

from gossip.sentinel import effects
from gossip.sentinel.core import Sentinel
from gossip.sentinel.effects import Effect, Event, Level, Persist, ReconfigureClients
from gossip.sentinel.errors import SentinelError
from gossip.sentinel.info import InfoReport, parse_info
from gossip.sentinel.messages import Hello, IsDownReply, IsDownRequest
from gossip.sentinel.model import LinkId, Master
from node.base.clock import Clock
from node.base.errors import CommandError
from node.config import table as directives
from node.config.file import ConfigLine
from node.context import NodeContext
from node.dispatch.pubsub import PubSub
from node.sentinel.conf_file import ConfFile
from node.sentinel.hosts import HostResolver
from node.sentinel.links import LinkDeps, PeerSettings, ServerLink
from node.sentinel.scripts import ScriptQueue
from node.sentinel.views import Fields, SentinelViews
from node.tls.contexts import Tls
from node.tls.socket import TlsSocket

NOT_SAVED = b"ERR This sentinel cannot write its configuration file, and does not vote"

NEWS_S = 0.5
HELLOS_MAX = 10_000
CRASHED = 99
"""The exit status of SENTINEL SIMULATE-FAILURE."""


class SentinelService:
    """Drives the sentinel's core and carries out its effects.

    Construction raises ConfigFileError for an unusable file.
    """

    def __init__(
        self, context: NodeContext, *, pubsub: PubSub, tls: Tls, lines: Sequence[ConfigLine], rng: Random
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._pubsub = pubsub
        self._tls = tls
        self._clock = Clock()
        self.file = ConfFile(context.config, lines, rng, self._clock.update_steady())
        self._set_port()
        self.core = Sentinel(self.file.settings, self.file.state, rng, self._clock.update_steady())
        self._hellos: dict[bytes, Hello] = {}  # parsed hellos by their text, which rarely changes
        self.info_texts: dict[LinkId, str] = {}  # the last INFO of each server
        self.scripts = ScriptQueue(
            lambda: self.core.state.periods,
            self._clock.update_steady,
            self._publish_event,
            self.file.directory,
        )
        self._links: dict[LinkId, ServerLink] = {}
        self._nursery: trio.Nursery | None = None
        self.names = HostResolver(lambda: self.core.settings.resolve_hostnames, self._start)
        self._sleep: trio.CancelScope | None = None
        self._due_ms = 0
        self._is_busy = False
        self._is_unsaved = False
        self._has_news = False  # there are unsaved changes that commit us to nothing
        self._deps = LinkDeps(
            context.loop, self._secure, lambda: context.config[directives.BIND_SOURCE_ADDR], self._after
        )

    def _secure(self, plain: socket.socket) -> TlsSocket | None:
        client = self._tls.to_primary()
        return None if client is None else TlsSocket.over(plain, client.context, server_side=False)

    def _set_port(self) -> None:
        config = self._config
        over_tls = config[directives.TLS_REPLICATION] and config[directives.TLS_PORT]
        self.file.settings.port = config[directives.TLS_PORT] if over_tls else config[directives.PORT]

    @property
    def run_id(self) -> str:
        return self.core.state.run_id

    @property
    def is_unsaved(self) -> bool:
        """Whether the last attempt to write the configuration file failed."""
        return self._is_unsaved

    def now_ms(self) -> int:
        return self._clock.update_steady()

    async def run(self) -> None:
        """The task; runs until cancelled."""
        self._log.warning(f"Sentinel ID is {self.run_id}")
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self.scripts.run)
                self.carry_out()
                await self._keep_time()
        finally:
            self._nursery = None

    def stop(self) -> None:
        """Saves pending changes, and closes all links while the event loop can still unregister them."""
        self._save_news()
        self._nursery = None
        for link in self._links.values():
            link.close()
        self._links.clear()

    async def _keep_time(self) -> None:
        """Ticks the core at each of its deadlines."""
        while True:
            self._due_ms = self.core.next_deadline_ms()
            with trio.move_on_after(max(0, self._due_ms - self._clock.update_steady()) / 1000) as self._sleep:
                await trio.sleep_forever()
            self._sleep = None
            now_ms = self._clock.update_steady()
            if now_ms >= self.core.next_deadline_ms():
                self.core.tick(now_ms)
                self.carry_out()

    def _start(self, task: Callable[..., Awaitable[None]], *args: object) -> None:
        if self._nursery is not None:
            self._nursery.start_soon(task, *args)

    def _after(self, delay_s: float, then: Callable[[], None]) -> None:
        async def wait() -> None:
            await trio.sleep(delay_s)
            then()

        self._start(wait)

    # What links report

    def opened(self, link: LinkId) -> None:
        self.core.opened(link, self._clock.update_steady())
        self.carry_out()

    def failed(self, link: LinkId, *, refused: bool) -> None:
        self._links.pop(link, None)
        self.core.failed(link, self._clock.update_steady(), refused=refused)
        self.carry_out()

    def closed(self, link: LinkId) -> None:
        self._links.pop(link, None)
        self.core.closed(link, self._clock.update_steady())
        self.carry_out()

    def answered(self, link: LinkId, reply: str) -> None:
        self.core.answered(link, reply, self._clock.update_steady())
        self.carry_out()

    def informed(self, link: LinkId, text: str | None) -> None:
        report = None
        if text is not None:
            self.info_texts[link] = text
            report = self._located(parse_info(text))
        self.core.informed(link, report, self._clock.update_steady())
        self.carry_out()

    def _located(self, report: InfoReport | None) -> InfoReport | None:
        """The report with host names resolved. Names not resolved yet are left out until the next INFO."""
        if report is None:
            return None
        found = [self.names.find(each.ip, each.port) for each in report.replicas]
        master = report.master
        return replace(
            report,
            replicas=tuple(each for each in found if each is not None),
            master=None if master is None else self.names.find(master.ip, master.port),
        )

    def heard_answer(self, link: LinkId, master: str, question: IsDownRequest, answer: IsDownReply) -> None:
        self.core.heard_answer(link, master, question, answer, self._clock.update_steady())
        self.carry_out()

    def heard_hello(self, text: bytes) -> None:
        """Handles a hello that arrived on a server's channel or was published to us."""
        hello = self._hellos.get(text) or self._read_hello(text)
        if hello is not None and hello.run_id != self.run_id:
            self.core.hello(hello, self._clock.update_steady())
            self.carry_out()

    def _read_hello(self, text: bytes) -> Hello | None:
        """Parses a hello and resolves its names.

        None for an invalid hello, or while a name in it is unresolved; the next comes in two seconds.
        """
        hello = Hello.parse(text.decode("utf-8", "replace"))
        if hello is None:
            return None
        sentinel = self.names.find(hello.sentinel.ip, hello.sentinel.port)
        master = self.names.find(hello.master.ip, hello.master.port)
        if sentinel is None or master is None:
            return None
        hello = replace(hello, sentinel=sentinel, master=master)
        if not (sentinel.hostname or master.hostname):  # a host name may resolve differently next time
            if len(self._hellos) >= HELLOS_MAX:
                self._hellos.clear()
            self._hellos[text] = hello
        return hello

    def handed_over(self, link: LinkId, refusal: str) -> None:
        self.core.handed_over(link, refusal, self._clock.update_steady())
        self.carry_out()

    def refused(self, link: LinkId, what: str, refusal: str) -> None:
        """Logs a refused request, which needs an operator's attention."""
        known = self.core.state.links.get(link)
        where = str(known.address) if known is not None else f"link {link}"
        self._log.warning(f"{where} refuses {what}: {refusal}")

    # What clients ask

    def asked(self, question: IsDownRequest) -> IsDownReply:
        """Answers another sentinel's question. Raises CommandError if a vote could not be saved."""
        answer = self.core.asked(question, self._clock.update_steady())
        self.carry_out()
        if self._is_unsaved and question.candidate:
            raise CommandError(NOT_SAVED)
        return answer

    @contextmanager
    def order(self) -> Iterator[int]:
        """Wraps an operator's command to the core, and yields the time. Raises CommandError."""
        try:
            yield self._clock.update_steady()
        except SentinelError as refused:
            raise CommandError(f"{refused.code} {refused}".encode()) from None
        finally:
            self.carry_out()

    def info(self) -> Fields:
        """The Sentinel section of INFO."""
        running = len(self.scripts.running)
        simulated = int(self.core.state.simulated)
        views = SentinelViews(self.core, self._clock.update_steady())
        return views.info(running, len(self.scripts.jobs) - running, simulated)

    # Carrying out the core's effects

    def carry_out(self) -> None:
        """Runs the pending effects in order, and arms the next deadline."""
        if self._is_busy or self._nursery is None:
            return
        self._is_busy = True
        try:
            while batch := self.core.drain():
                for effect in batch:
                    self._do(effect)
        finally:
            self._is_busy = False
        if self._sleep is not None and self.core.next_deadline_ms() < self._due_ms:
            self._sleep.cancel()

    def _do(self, effect: Effect) -> None:
        match effect:
            case Persist(at_once=True):
                self._save()
            case Persist():
                self._save_soon()
            case Event():
                self._publish(effect)
            case effects.Log(level=level, text=text):
                getattr(self._log, level.value)(text)
            case effects.Crash(when=when):
                self._log.warning(f"Failure simulation: this Sentinel crashes {when}")
                os._exit(CRASHED)
            case ReconfigureClients():
                self._reconfigure_clients(effect)
            case effects.Open():
                self._open(effect)
            case effects.Close(link=link_id):
                self.info_texts.pop(link_id, None)
                if (link := self._links.pop(link_id, None)) is not None:
                    link.close()
            case effects.AskOther(question=question) if question.candidate and not self._may_bind():
                pass
            case _:
                if (link := self._links.get(effect.link)) is not None:
                    link.say(effect)

    def _save(self) -> None:
        self._has_news = False
        try:
            self.file.save()
        except OSError as error:
            self._is_unsaved = True
            self._log.warning(
                f"WARNING: Sentinel was not able to save the new configuration on disk!!!: {error.strerror}"
            )
        else:
            self._is_unsaved = False
            self._log.notice("Sentinel new configuration saved on disk")

    def _save_soon(self) -> None:
        """Delays the save, so that a sentinel that finds hundreds of instances at start writes only once."""
        if not self._has_news:
            self._has_news = True
            self._after(NEWS_S, self._save_news)

    def _save_news(self) -> None:
        if self._has_news:
            self._save()

    def _may_bind(self) -> bool:
        """Whether all that we have promised is on disk."""
        if self._is_unsaved:
            self._save()
        return not self._is_unsaved

    def _publish(self, event: Event) -> None:
        getattr(self._log, event.level.value)(f"{event.type} {event.text}")
        if event.level is Level.DEBUG:
            return
        self._pubsub.receive(event.type.encode(), event.text.encode())
        master = self.core.state.masters.get(event.master)
        if event.level is Level.WARNING and master is not None and master.settings.notification_script:
            self.scripts.add(master.settings.notification_script, event.type, event.text)

    def _publish_event(self, type: str, text: str) -> None:
        """Publishes an event about a script."""
        self._publish(Event(Level.WARNING, type, text))

    def _reconfigure_clients(self, effect: ReconfigureClients) -> None:
        master = self.core.state.masters.get(effect.master)
        if master is None or not master.settings.client_reconfig_script:
            return
        old, new = effect.old, effect.new
        role = "leader" if effect.leads else "observer"
        ends = (old.ip, str(old.port), new.ip, str(new.port))
        self.scripts.add(master.settings.client_reconfig_script, master.name, role, "start", *ends)

    def _open(self, effect: effects.Open) -> None:
        if effect.to_sentinel:
            settings = self.core.settings
            password = settings.sentinel_pass or self._config[directives.REQUIREPASS].decode()
            peer_settings = PeerSettings(settings.sentinel_user, password, {})
        else:
            peer_settings = self._peer_settings_of(self.core.state.masters[effect.master])
        link = ServerLink(
            effect.link,
            address=effect.address,
            to_sentinel=effect.to_sentinel,
            peer_settings=peer_settings,
            label=self.run_id[:8],
            deps=self._deps,
            events=self,
        )
        self._links[effect.link] = link

    def _peer_settings_of(self, master: Master) -> PeerSettings:
        settings = master.settings
        return PeerSettings(settings.auth_user, settings.auth_pass, settings.renamed_commands)
