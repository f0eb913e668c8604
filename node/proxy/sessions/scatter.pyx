# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Gets the parts of one request (`node.proxy.forwarding.splitting`) to their owners, while slots move and primaries change.

*Apart*, the parts run independently, and each is repeated by itself. That is for WATCH, and for clusters with other servers.

*Isolated*, they run in two phases. First each owner checks its part and reserves its slots (reserving.pyx). Then all owners run
their parts. Since nothing runs before everything is reserved, no client sees half, and after a refusal the whole may be repeated.

In between, the owners *prepare* a write to several shards (`node.proxy.commit`). It is committed once all have, whatever
becomes of this node. So only a refusal allows a DISCARD. After any other failure the links are closed, and the owners decide.

Reads need only one phase: each owner answers as it reserves, and keeps its reservation until all have answered. So
all answers were true at that moment. If anything fails, takes long or changes the routes, the read is repeated in two phases.

A request goes through *rounds*: messages on several links, and the wait for their replies. `_step` acts on the `Phase` whenever
a reply arrives, without the GIL. Whatever has to connect or sleep is a task, after which the pieces that are left are divided anew.
"""

cimport cython
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.base.borrowed cimport raise_pending
from node.base.clock cimport now_ns
from node.client.held cimport ReplyBatch
from node.client.modes cimport NO_SLOT
from node.engine.core.blob cimport SHARED_BYTES_MIN
from node.engine.core.buffer cimport Buffer
from node.proxy.forwarding.link cimport Link, skips_place
from node.proxy.forwarding.reply_order cimport Place, abandon, fill
from node.proxy.forwarding.routing cimport WrittenSlots
from node.proxy.forwarding.splitting cimport Part, Piece
from node.proxy.sessions.reserving cimport KEEP, READ, WRITE, Reserving

from functools import partial

from node.client.table import INTERNAL_ERROR
from node.proxy.forwarding.frames import TOO_LARGE
from node.proxy.peers.refusals import Refusal, aborted_by, outcome, refusal_in
from node.proxy.peers.retries import UNKNOWN, SlotRequest, not_served
from node.proxy.sessions.errors import across_slots
from node.proxy.sessions.gathering import PartFailedError, checked

cdef enum:
    BYTES_PER_MS = 5000  # a long transaction takes a while to reach the later owners
    KEPT_LEASE_MS = 500  # if this node dies, writes wait for so long
    PREPARED_LEASE_MS = 500  # after which the owners ask each other
    TWO_PHASES_MS = 1000  # for so long after a read had to be repeated, its client tries none in one phase
    NS_PER_MS = 1000000

cdef bytes _ALL_OR_NOTHING = (
    b"-UNCONFIRMED A node or its disk failed while this request ran on several shards. "
    b"It takes effect on all of them or on none, and was not repeated.\r\n"
)
cdef bytes _LEASE_ENDED = aborted_by(b"-TRYAGAIN The reservation has ended\r\n")
cdef bytes _IN_USE = b"-TRYAGAIN Some keys were in use for longer than cluster-proxy-timeout, so nothing was done\r\n"
cdef bytes _OTHERS_CHANGED = b" (but some of the keys were changed)\r\n"
cdef bytes _FOREIGN_OWNER = (
    b"-CROSSSLOT A transaction across slots needs Shoal on their primaries, so nothing was done. "
    b"Replace %b, or give the keys the same hash tag.\r\n"
)


cdef enum Phase:
    IDLE  # there is no request, or a task works on it
    DIVIDING
    APART
    IN_SLOT  # a watched transaction runs as on any server
    RESERVING
    PREPARING
    RUNNING


ctypedef int (*Stepping)(Scatter scatter) noexcept nogil  # for catching an exception: see `raise_pending`


@cython.final
cdef class Scatter(Reserving):
    """Serves a client's split requests, WATCH and EXEC, one at a time. A step may raise PartFailedError with the client's reply."""

    cdef int64_t _two_phases_until_ns, _wanted_patience_ms
    # For one request
    cdef ReplyBatch* _place
    cdef Phase _phase
    cdef bint _is_write, _has_one_slot, _has_run, _was_attempted, _needs_two_phases
    cdef bint _has_objects  # any of the next five is set
    cdef object _watch, _on_done, _first_step, _retry_budget
    cdef dict _redirects  # the node of some slots
    # For one attempt
    cdef int64_t _began_ns
    cdef uint64_t _version  # of the routes

    def __dealloc__(self):
        if self._place != NULL:
            abandon(self._place)

    def plan_watch(self, on_done):
        """The parts run apart and whole. `on_done` gets the link and the keys of each that has run, and whether it sent ASKING."""
        self._on_done, self._has_objects = on_done, True

    def plan_exec(self, watch, bint has_one_slot, first_step=None):
        """`watch` is a `node.proxy.sessions.transactions.WatchedKeys`, or None. `first_step` is a coroutine function."""
        self._is_transaction, self._has_one_slot = True, has_one_slot
        if watch is not None:
            self._watch, self._first_step, self._has_objects = watch, first_step, True
            self._redirects, self.asks = watch.redirects or None, bool(watch.redirects)

    def close(self):
        """Call when the client has gone."""
        if self._place == NULL:
            self._links, self._timer = [], None

    cdef int begin(self, ReplyBatch* place, bint is_write) except -1 nogil:
        self._place, self._is_write, self._is_untracked = place, is_write, self._session.skips_tracking()
        self._has_run = self._was_attempted = self._needs_two_phases = False
        if self._first_step is not None:
            with gil:
                return self._wait_for(self._first_step)
        self._phase = DIVIDING
        return self.advance()

    cdef int advance(self) except -1 nogil:
        return self._catch() if (<Stepping> Scatter._step)(self) < 0 else 0

    cdef int _catch(self) except -1 with gil:
        cdef Scatter alive = self  # its client may be closed
        try:
            raise_pending()
        except Exception as failed:
            alive._fail(failed)
        return 0

    cdef int _step(self) except -1 nogil:
        """Goes on until it has to wait."""
        while self._phase != IDLE and (self.has_reserved() if self._phase == RESERVING else not self._missing):
            if self._phase == DIVIDING:
                self._attempt()
            elif self._phase == APART:
                self._take_apart()
            elif self._phase == IN_SLOT:
                self._take_in_slot()
            elif self._phase == PREPARING:
                self._take_votes()
            elif self._phase == RUNNING:
                self._take_results()
            elif self._mode == KEEP:
                self._take_kept()
            else:
                self._run_reserved()
        return 0

    cdef int _attempt(self) except -1 nogil:
        if self._watch is not None and self._was_attempted:  # an attempt ends the watch
            return self._end_unwatched()
        if not self._divide():
            return 0
        if self._is_transaction:
            return self._attempt_transaction()
        if not self.part_count():
            return self._end()
        return self._reserve() if self.part_count() > 1 and self._is_atomic() else self._run_apart()

    cdef int _attempt_transaction(self) except -1 with gil:
        cdef Link link = <Link> self.part(0).link
        cdef int number
        for number in range(0 if self._watch is None else self.part_count()):
            if not self._watch.is_on_link(<object> self.part(number).link, self.keys_of(self.part(number)).values()):
                return self._end_unwatched()
        # Only a reservation is routed by the watched keys too.
        if self._has_one_slot and self.part_count() == 1 and not (self.asks and self._requests.can_reserve and link.is_native):
            return self._run_in_slot(link)
        if self._foreign_link() != NULL:
            return self._end_with(_FOREIGN_OWNER % (<Link> self._foreign_link()).address)
        if self.part_count() > 1 and not self._requests.may_span_slots:  # the members have changed
            return self._end_with(b"-%b\r\n" % across_slots(list(self.keys()), lacks_support=True).text)
        return self._reserve()

    cdef bint _is_atomic(self) noexcept nogil:
        return self._on_done is None and self._requests.may_span_slots and self._foreign_link() == NULL

    cdef PyObject* _foreign_link(self) noexcept nogil:
        """A link to a server that cannot reserve, or NULL."""
        cdef int number
        for number in range(self.part_count()):
            if not (<Link> self.part(number).link).is_native:
                return self.part(number).link
        return NULL

    # The end

    cdef int _end(self) except -1 nogil:
        if self.join(self._is_transaction):
            return self._reply()
        with gil:
            return self._end_with(TOO_LARGE)

    cdef int _end_unwatched(self) except -1 with gil:
        return self._end_with(self._session.client.reply.null_array)

    cdef int _fail(self, failed) except -1:
        if not isinstance(failed, PartFailedError):  # a bug costs only this client
            self._session.deps.clients.abort(failed, [self._session.client])
            return self._end_with(INTERNAL_ERROR) if self._place != NULL else 0
        cdef bytes reply = failed.reply
        if self._is_transaction:
            return self._end_with(reply if reply.startswith((b"-UNCONFIRMED", b"-CLUSTERDOWN", TOO_LARGE)) else aborted_by(reply))
        return self._end_with(reply[:len(reply) - 2] + _OTHERS_CHANGED if self._is_write and self._has_run else reply)

    cdef int _end_with(self, bytes reply) except -1:
        self.buffers.encoded.size = 0
        self.add(reply)
        return self._reply()

    cdef int _reply(self) except -1 nogil:
        """Ends the request with the reply in `encoded`."""
        cdef ReplyBatch* place = self._place
        cdef Buffer* reply = &self.buffers.encoded
        cdef int number
        self._timer.stop()
        self._phase = IDLE
        for number in range(self.part_count()):
            if (<Link> self.part(number).link).is_in_transaction:
                (<Link> self.part(number).link).reset()
        self._place, self._is_transaction, self.asks, self._session.writes_in_rounds = NULL, False, False, False
        if self._has_objects:
            with gil:
                self._watch = self._on_done = self._first_step = self._retry_budget = self._redirects = None
                self._has_objects = False
        if self._session.client.closing:
            return self._reply_last(place)
        if reply.size >= SHARED_BYTES_MIN:
            place.replacement, reply[0] = reply[0], place.replacement
        elif skips_place(self._session.client, place, reply.start, reply.size):
            reply.size = 0
        fill(place, reply.start if reply.size else <char*> b"", reply.size)
        self.clear()
        return 0

    cdef int _reply_last(self, ReplyBatch* batch) except -1 with gil:
        cdef Place place = Place.__new__(Place)
        place.batch, reply = batch, self.buffers.encoded.start[:self.buffers.encoded.size]
        self.clear()
        self._session.end_last_rounds(place, reply)
        if not self._session.client.is_connected:
            self.close()
        return 0

    # Finding the nodes

    cdef bint _divide(self) except -1 nogil:
        """Makes parts of the pieces that are left. False if a link has to be opened first."""
        cdef int index, slot
        cdef PyObject* link
        self.begin_division()
        for index in range(self.count()):
            if (slot := self.slot_to_assign(index)) == NO_SLOT:
                continue
            link = self._session._link_for(slot)
            if self._redirects is not None:
                link = self._redirected(slot, link)
            if link == NULL:
                with gil:
                    self._wait_for(partial(self._connect, slot))
                return False
            if (<Link> link).receiver is not self:
                self.adopt(<Link> link)
            self.assign(index, <Link> link)
        self._session._owners.forwarded_count += self.part_count()
        if self._redirects is not None:
            with gil:
                self._report_redirects(self._session.note_redirect)
        return True

    cdef PyObject* _redirected(self, int slot, PyObject* usual) except? NULL with gil:
        if slot not in self._redirects:
            return usual
        link = self._session.pool.ready_to(self._redirects[slot])
        return NULL if link is None else <PyObject*> link

    cdef int _report_redirects(self, note) except -1:
        cdef int number
        for number in range(self.part_count()):
            for slot in self._redirects.keys() & self.keys_of(self.part(number)).values():
                note(slot, <object> self.part(number).link)
        return 0

    cdef int _note_writes(self) except -1 nogil:
        """Records the slots for WAIT."""
        cdef int index
        if not self._is_write:
            return 0
        cdef PyObject* written = self._session._written_slots()
        for index in range(self.count()):
            (<WrittenSlots> written).mark(self.piece(index).slot)
        if self._redirects is not None:
            with gil:
                self._report_redirects(self._session.note_write)
        return 0

    cdef int _wait_for(self, step) except -1:
        self._phase, self._has_objects = IDLE, True
        self._session.deps.start(partial(self._resume_after, step))
        return 0

    async def _resume_after(self, step):
        try:
            await step()
        except Exception as failed:
            self._fail(failed)
        else:
            self._phase = DIVIDING
            self.advance()

    async def _connect(self, slot):
        session = self._session
        self._retry_budget = self._retry_budget or session.sender.retry_budget()
        node = (self._redirects or {}).get(slot) or session.deps.links.topology.owner(slot)
        found = await session.sender.reach(session.pool, node, self._retry_budget)
        session.deps.lineages.refresh()  # a new link may lead to a new process
        if isinstance(found, bytes):
            raise PartFailedError(found)
        if found is None:
            await self._pause(slot, None)

    async def _pause(self, slot, refusal):
        self._redirects, self.asks, self._retry_budget = None, False, self._retry_budget or self._session.sender.retry_budget()
        if not await self._session.sender.pause(self._session.pool, self._retry_budget):
            raise PartFailedError(not_served(slot, refusal))

    cdef bint _follows(self, refusal) except -1:
        """Follows a slot's first redirect. False if the next attempt has to wait for a change instead."""
        if not (refusal and refusal.node) or refusal.slot in (self._redirects or ()):
            return False
        if (node := self._session.deps.links.topology.named(*refusal.node)) is not None:
            self._redirects, self._has_objects = self._redirects or {}, True
            self._redirects[refusal.slot], self.asks = node, self.asks or refusal.asks
        return node is not None

    cdef int _repeat(self, const Part* failed, refusal) except -1:
        self._phase = DIVIDING
        return 0 if self._follows(refusal) else self._wait_for(partial(self._pause, self.piece(failed.first).slot, refusal))

    # Apart

    cdef int _run_apart(self) except -1 nogil:
        cdef int number, reply_count
        self._note_writes()
        self._phase = APART
        for number in range(self.part_count()):
            reply_count = self.add_prefix() + 1
            self.encode_requests(self.part(number))
            self.ask(self.part(number), reply_count)
        return 0

    cdef int _take_apart(self) except -1 nogil:
        cdef int number
        cdef bint has_failed = False
        for number in range(self.part_count()):
            if self.reply_kind(self.part(number)) == c"-":
                has_failed = True
                continue
            self.answer(self.part(number), False)
            self._has_run = True
            if self._on_done is not None:
                with gil:
                    self._on_done(<object> self.part(number).link, self.keys_of(self.part(number)), self.asks)
        if not has_failed:
            return self._end()
        with gil:
            return self._take_failures()

    cdef int _take_failures(self) except -1:
        """The error is empty for a read whose link was lost."""
        cdef dict errors = {}
        cdef int number
        for number in range(self.part_count()):
            if self.reply_kind(self.part(number)) == c"-":
                replies = self.replies_of(self.part(number))
                errors[number] = _last(replies) if replies else UNKNOWN if self._is_write else b""
        checked([error for error in errors.values() if not refusal_in(error)])
        return self._wait_for(partial(self._recover_apart, errors, self._on_done is None and not self._is_atomic()))

    async def _recover_apart(self, dict errors, bint may_run_by_key):
        for number, error in errors.items():
            if error.startswith(b"-TRYAGAIN") and may_run_by_key:
                await self._run_by_key(number)
            elif not self._follows(refusal_in(error)):
                return await self._pause(self.piece(self.part(number).first).slot, refusal_in(error))  # for all of them

    async def _run_by_key(self, int number):
        """Runs a part key by key, because its keys are on both ends of a migration."""
        cdef int index = self.part(number).first
        cdef Part part
        cdef Piece* piece
        cdef bytes reply
        for _ in range(self.part(number).count):
            part, piece = self.part_of(index), self.piece(index)
            self.encode_requests(&part)
            request, self.buffers.encoded.size = self.buffers.encoded.start[:self.buffers.encoded.size], 0
            reply = checked([await self._session.deliver(SlotRequest(piece.slot, request, self._is_write))])[0]
            self.keep_replies(&part, reply, len(reply), 0)
            self.answer(&part, False)
            self._has_run, index = True, piece.next

    # As transactions

    cdef int _run_in_slot(self, Link link) except -1:
        self._note_writes()
        self._watch.used.discard(link)
        self._phase, self._session.write_place = IN_SLOT, self._place if self._is_write else NULL
        cdef int reply_count = self.add_opened(self.part(0)) + 1
        self.add(self._requests.exec)
        self.ask(self.part(0), reply_count)
        return 0

    cdef int _take_in_slot(self) except -1 with gil:
        if (replies := self.replies_of(self.part(0))) is None:
            return self._end_with(UNKNOWN) if self._is_write else self._end_unwatched()
        return self._end_unwatched() if refusal_in(outcome(replies)) else self._end_with(outcome(replies))

    cdef int _reserve(self) except -1 nogil:
        """Begins an attempt. A reservation ends the watch, so a watched part cannot be asked twice."""
        self._began_ns = now_ns()
        self._phase, self._version, self._was_attempted = RESERVING, self._session._owners.version, True
        self._session.gathered_bytes = 0  # those of an earlier attempt
        if self._may_read_at_once():
            return self.begin_reserving(KEEP, KEPT_LEASE_MS, False)
        cdef int64_t wanted_ms = self._wanted_patience_ms if self._watch is None else self._requests.timeout_ms
        cdef int64_t patience_ms = self._requests.patience_ms(wanted_ms) + self.buffers.text.size // BYTES_PER_MS
        return self.begin_reserving(WRITE if self._is_write else READ, patience_ms, self._watch is not None)

    cdef bint _may_read_at_once(self) noexcept nogil:
        if self._is_write or self._watch is not None or self._needs_two_phases:
            return False
        return self._began_ns >= self._two_phases_until_ns

    cdef int _take_kept(self) except -1 nogil:
        """Takes the answers to a read in one phase, or repeats it in two."""
        cdef int number
        cdef bint is_valid = self._failed == NULL and now_ns() - self._began_ns <= KEPT_LEASE_MS // 2 * NS_PER_MS
        self.release_all()
        if self._failed != NULL and self._is_too_large(self._failed):
            raise PartFailedError(TOO_LARGE)
        for number in range(self.part_count()):  # an owner may have been replaced since it answered
            is_valid &= not (<Link> self.part(number).link).closing and self._version == self._session._owners.version
        if is_valid:
            return self._end_isolated()
        self._phase, self._needs_two_phases, self._two_phases_until_ns = DIVIDING, True, now_ns() + TWO_PHASES_MS * NS_PER_MS
        return 0

    cdef int _run_reserved(self) except -1 nogil:
        """Runs all parts if each has at least half of its lease left. An owner checks by itself whether it may prepare."""
        cdef int number
        cdef Part* part
        if self._failed != NULL:
            return self._give_up(self._failed, True)
        if self._is_late or (not self._prepares and now_ns() - self._began_ns > self._lease_ms // 2 * NS_PER_MS):
            return self._retry_patiently()
        for number in range(self.part_count()):
            part = self.part(number)
            if (<Link> part.link).closing:
                return self._give_up(part, False)
        self._wanted_patience_ms = 0
        self._note_writes()
        return self._prepare() if self._prepares else self._run_parts()

    cdef int _prepare(self) except -1 with gil:
        cdef int number
        cdef list nodes = [(<Link> self.part(number).link).node for number in range(self.part_count())]
        cdef bytes request = self._requests.prepare(PREPARED_LEASE_MS, self._session.client.id, self._session._owners.shards_at(nodes))
        self._phase = PREPARING
        for number in range(self.part_count()):
            self.add(request)
            self.ask(self.part(number), 1)
        return 0

    cdef int _take_votes(self) except -1 nogil:
        cdef int number
        for number in range(self.part_count()):
            if self.reply_kind(self.part(number)) == c"-":
                return self._take_missing_votes()
        return self._run_parts()

    cdef int _take_missing_votes(self) except -1 with gil:
        cdef int number
        for number in range(self.part_count()):
            replies = self.replies_of(self.part(number))
            if replies and (vote := _last(replies)).startswith(b"-") and not vote.startswith(b"-UNCONFIRMED"):
                return self._take_refusal(self.part(number), vote)
        raise PartFailedError(_ALL_OR_NOTHING)

    cdef int _take_refusal(self, const Part* refused, bytes vote) except -1:
        cdef int number
        for number in range(self.part_count()):
            self.part(number).is_short = False  # even a refused one has its transaction open
        self.release_all()
        if vote.startswith(b"-OOM"):
            raise PartFailedError(vote)
        return self._repeat(refused, Refusal(vote))

    cdef int _run_parts(self) except -1 nogil:
        cdef int number
        self._phase = RUNNING
        for number in range(self.part_count()):
            (<Link> self.part(number).link).is_in_transaction = False
            self.add(self._requests.exec)
            self.ask(self.part(number), 1)
        return 0

    cdef int _retry_patiently(self) except -1 with gil:
        """With the same patience, a part behind a long queue would be late again."""
        cdef int64_t waited_ms = (now_ns() - self._began_ns) // NS_PER_MS, shorter_ms = min(self._wanted_patience_ms, waited_ms)
        self._phase, self._wanted_patience_ms = DIVIDING, 2 * waited_ms
        self.release_all()
        if self._requests.patience_ms(shorter_ms) < shorter_ms:  # it had the most patience, and waited for longer
            raise PartFailedError(_IN_USE)
        return 0

    cdef int _give_up(self, const Part* failed, bint has_refused) except -1 with gil:
        """Releases the reservations. A refusal without an error means that a watched key has changed."""
        self.release_all()
        replies = self.replies_of(failed) if has_refused else None
        error = next(iter([reply for reply in replies or () if reply.startswith(b"-")]), b"")
        if error and not refusal_in(error):
            raise PartFailedError(error)
        if error or replies is None:
            return self._repeat(failed, refusal_in(error))
        self._phase = DIVIDING
        return 0

    cdef int _take_results(self) except -1 nogil:
        cdef int number
        cdef bint is_too_large = False
        for number in range(self.part_count()):
            if self.reply_kind(self.part(number)) != c"-":
                continue
            is_too_large = self._is_too_large(self.part(number))
            if not is_too_large:
                return self._take_failed_run(self.part(number))
        if is_too_large:
            raise PartFailedError(TOO_LARGE)
        return self._end_isolated()

    cdef int _take_failed_run(self, const Part* failed) except -1 with gil:
        if not self._is_write or (self.part_count() == 1 and self.replies_of(failed) == [_LEASE_ENDED]):
            return self._repeat(failed, None)
        raise PartFailedError(_ALL_OR_NOTHING)

    cdef bint _is_too_large(self, const Part* part) except -1 with gil:
        return self.reply_kind(part) == c"-" and _last(self.replies_of(part) or [None]) == TOO_LARGE

    cdef int _end_isolated(self) except -1 nogil:
        cdef int number
        for number in range(self.part_count()):
            self.answer(self.part(number), not (self._mode == KEEP and self.part(number).is_short))
        if self._watch is not None:
            with gil:
                self._session.watch = None
        return self._end()


cdef inline bytes _last(list replies):
    return replies[len(replies) - 1]
