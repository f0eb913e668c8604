# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Clients blocked on keys: their queues, and how they are served. `node.dispatch.blocking` has the rules.

This is the hot path of job workers: each of their requests blocks, and each job serves one. So an ordinary
client blocks here, right after its handler found nothing (`begin_wait`), and is answered right after the
command that changed its key. That skips Python's gates, and the system call that would stop reads from the
socket: the socket is only examined when it has input, and most workers send none before the reply.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.list cimport PyList_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport strcmp

from node.compiled.attributes cimport add, read, write
from node.compiled.binding cimport set_time
from node.compiled.gates cimport find_keys
from node.compiled.natives cimport native_of
from node.compiled.places cimport Py_None, at, is_steady, is_true
from node.compiled.plane cimport Native, Plane
from node.compiled.propagation cimport feed_sinks, in_one, propagate_input
from node.compiled.reading cimport args_of
from node.base.timetable cimport Timer
from node.engine.command cimport called, changes_in, rewritten_in, run_args
from node.engine.keyspace.database cimport Keyspace
from node.engine.request cimport NOT_REWRITTEN, Request

from node.base.errors import CommandError
from node.engine.events import EventClass
from node.resp.encode import error

cdef enum:
    # Argument indexes in XREADGROUP GROUP <name> <consumer> CLAIM <ms>, the form used for retries
    GROUP_AT = 2
    CLAIM_AT = 4

KEYS = b"keys"
"""The `kind` of a block on keys."""

TAKES_OF_GROUP = b"group:"
"""Prefix of `takes` for consumer group readers, which are also notified when their key is deleted."""

cdef bytes _KEYS = KEYS, _OF_GROUP = TAKES_OF_GROUP
cdef bytes _WRONG_TYPE = b"WRONGTYPE Operation against a key holding the wrong kind of value"
cdef object _OF_DATABASE = EventClass.DATABASE


@cython.auto_pickle(False)
cdef class Attempt:
    """Retries a blocked client's command after one of its keys has changed.

    `run` returns the reply, or None if there is still nothing to take. Its changes are then in `called`.
    """

    cdef bytes run(self, Queues queues, object call, bytes key):
        cdef list words = self.args
        cdef Request request
        if self.last > self.first:
            words = words[:self.first] + [key] + words[self.last + 1:]
            if self.is_counted:
                words[self.first - 1] = b"1"
        request = run_args(self.handler, call, words, self.first == 0)
        if request.error.size:
            why = PyBytes_FromStringAndSize(request.error.start, request.error.size)
            # A source key of the wrong type is skipped; a destination of the wrong type is an error.
            if not self.first or why != _WRONG_TYPE or queues._has(call, key, self.takes):
                raise CommandError(why)
            return None
        self.due_ms = 0
        if request.waits and request.wait_until_ms and not self.first:
            self.due_ms = queues._clock.steady_after(request.wait_until_ms - request.now_ms)
        if request.waits:
            return None
        reply = PyBytes_FromStringAndSize(request.out, request.out_bytes)
        request.forget_reply()
        return reply


@cython.auto_pickle(False)
cdef class Waiter(Block):
    """One blocked client with its keys, in the order it named them."""

    def timed_out(self):
        return self.null

    def cancel(self):
        self.queues._forget(self)
        if self.at_end is not None:
            self.at_end()

    def __call__(self):
        """Called on timeout."""
        if self.session.blocked is self:
            self.queues._clients.unblock(self.session, self.null)


cdef class Queue:
    """Waiters on one key with the same `takes`, oldest first. Finding the first and removing any is O(1)."""


cdef class Place:
    """A waiter's entry in the queue of one of its keys."""


cdef class Queues:
    """All waiters. The compiled part of `node.dispatch.blocking.Blocking`."""

    def __init__(self, clock, clients, timers, pushes, changes, list watchers not None, apply, refusal, on_served, has):
        """`watchers` is the list of server/propagation.py; we are in it only while a client is blocked.

        `on_served` is called for each waiter that is served. `has` says whether a key holds a given type.
        """
        self._clock, self._clients, self._timers, self._pushes, self._changes = clock, clients, timers, pushes, changes
        self._blocked = clients.blocked
        self._watchers, self._apply, self._refusal, self._on_served, self._has = watchers, apply, refusal, on_served, has
        self._watcher = self._noticed
        self.waited = {}  # database and key → the first of its queues
        self.claimed = {}  # keys whose waiters also need changes that have no event name → how many waiters
        self.ready = {}

    def wait(
        self, call, list argv not None, keys, attempt, deadline_ms, bytes null not None, bytes takes not None=b"",
        bint claims=False,
    ):
        """Blocks the client of `call` on `keys` of its database. The handler returns the result.

        `attempt(call, key)` is retried when a key changes, and returns the reply or None. `deadline_ms` is
        Unix time, None for no timeout; `null` is the reply on timeout. `takes` names what an attempt
        consumes, such as a type: once a waiter finds nothing, later waiters with the same `takes` are
        skipped. It is empty for pure readers, which are all tried. With `claims`, the waiter may find
        something even though nothing changed.
        """
        return self._wait(call, argv, list(keys), attempt, deadline_ms, null, takes, claims)

    cdef Waiter _wait(self, call, list argv, list keys, attempt, deadline_ms, bytes null, bytes takes, bint claims):
        cdef int index = (<Keyspace> <object> read(call, at.call_db)).index
        cdef Waiter waiter = Waiter.__new__(Waiter)
        waiter.kind, waiter.deadline_ms, waiter.may_time_out = _KEYS, deadline_ms, True
        waiter.session, waiter.argv, waiter.takes, waiter.null = call.session, argv, takes, null
        waiter.keys = [(index, key) for key in (keys if PyList_GET_SIZE(keys) == 1 else dict.fromkeys(keys))]
        waiter.attempt, waiter.claims = attempt, claims
        self._begin(waiter)
        return waiter

    cdef int _begin(self, Waiter waiter) except -1:
        cdef Queue queue, last
        cdef Place position
        waiter.queues, waiter.places = self, []
        if not self.waited:
            self._watchers.append(self._watcher)
        for name in waiter.keys:
            queue = self.waited.get(name)
            last = None
            while queue is not None and queue.takes != waiter.takes:
                last, queue = queue, queue.other
            if queue is None:
                queue = Queue()
                queue.takes = waiter.takes
                if last is None:
                    self.waited[name] = queue
                else:
                    last.other = queue
            position = Place()
            position.waiter, position.queue, position.before = waiter, queue, queue.last
            if queue.last is None:
                queue.first = position
            else:
                queue.last.behind = position
            queue.last = position
            waiter.places.append(position)
            if waiter.claims:
                self.claimed[name] = self.claimed.get(name, 0) + 1
        return self._arm(waiter)

    cdef int _arm(self, Waiter waiter) except -1:
        """After an attempt that found nothing: sets the retry timer of a waiter that claims."""
        cdef int64_t due_ms
        if waiter.due_timer is not None:
            waiter.due_timer.cancel()
            waiter.due_timer = None
        if waiter.claims:
            due_ms = (<Attempt> waiter.attempt).due_ms
            if due_ms:
                waiter.due_timer = self._timers.at(due_ms, lambda: self._try_in_time(waiter))
        return 0

    def _try_in_time(self, Waiter waiter not None):
        self._serving = True
        try:
            self._clock.update()
            self._serve_one(waiter, waiter.keys[0][1])
        finally:
            self._serving = False
        self.serve()  # its changes may unblock other clients

    cdef int _forget(self, Waiter waiter) except -1:
        cdef Place position
        cdef Queue queue
        cdef int number
        if waiter.places is None:
            return 0
        if waiter.due_timer is not None:
            waiter.due_timer.cancel()
        for number in range(PyList_GET_SIZE(waiter.places)):
            position = waiter.places[number]
            queue = position.queue
            if position.before is None:
                queue.first = position.behind
            else:
                position.before.behind = position.behind
            if position.behind is None:
                queue.last = position.before
            else:
                position.behind.before = position.before
            position.before = position.behind = None
            name = waiter.keys[number]
            if queue.first is None:
                self._drop(name, queue)
            if waiter.claims:
                self.claimed[name] -= 1
                if not self.claimed[name]:
                    del self.claimed[name]
        waiter.places = None
        if not self.waited:
            self._watchers.remove(self._watcher)
        return 0

    cdef int _drop(self, tuple name, Queue queue) except -1:
        """Removes an empty queue."""
        cdef Queue first = self.waited[name]
        if first is not queue:
            while first.other is not queue:
                first = first.other
            first.other = queue.other
        elif queue.other is None:
            del self.waited[name]
        else:
            self.waited[name] = queue.other
        return 0

    def waiters(self):
        """All waiters, each once."""
        cdef Queue queue
        cdef Place position
        cdef dict found = {}
        for queue in self.waited.values():
            while queue is not None:
                position = queue.first
                while position is not None:
                    found[position.waiter] = None
                    position = position.behind
                queue = queue.other
        return list(found)

    def is_for_group(self, tuple name not None):
        """Whether a consumer group reader is blocked on the key."""
        cdef Queue queue = self.waited[name]
        while queue is not None:
            if queue.takes.startswith(_OF_GROUP):
                return True
            queue = queue.other
        return False

    # Key changes

    def _noticed(self, list changes not None):
        for kind, event, key, index in changes:
            if kind is _OF_DATABASE:  # SWAPDB and the like: any awaited key of the database may exist now
                for name in self.waited:
                    if name[0] == index:
                        self.ready[name] = None
            else:
                name = (index, key)
                if name in self.waited and (event or name in self.claimed):
                    self.ready[name] = None

    def serve(self):
        """Serves the waiters whose keys changed. Called after each command that changed something."""
        if self.ready and not self._serving:
            self._clock.update()  # a transaction may have outlasted the TTL of a key it created
            self.serve_now()

    cdef int serve_now(self) except -1:
        """Serves waiters until no key is ready, since serving one waiter may unblock another."""
        cdef Queue queue
        cdef list queues
        if self._serving:
            return 0
        self._serving = True
        try:
            while self.ready:
                name = next(iter(self.ready))
                del self.ready[name]
                queue, queues = self.waited.get(name), []
                while queue is not None:
                    queues.append(queue)
                    queue = queue.other
                for queue in queues:
                    self._serve_queue(queue, (<tuple> name)[1])
        finally:
            self._serving = False
        return 0

    cdef int _serve_queue(self, Queue queue, bytes key) except -1:
        cdef Place position = queue.first
        cdef list waiters
        self._served, self._is_gone = key, False
        if queue.takes:
            while queue.first is not None and self._serve_one(queue.first.waiter, key) and not self._is_gone:
                pass
            return 0
        waiters = []
        while position is not None:
            waiters.append(position.waiter)
            position = position.behind
        for waiter in waiters:
            self._serve_one(waiter, key)
        return 0

    cdef bint _serve_one(self, Waiter waiter, bytes key) except -1:
        """Tries one waiter; True if it is no longer blocked."""
        cdef object session = waiter.session, call, pushes = self._pushes
        cdef bytes reply
        cdef bint is_told = False
        if read(session, at.session_blocked) != <PyObject*> waiter:  # its command is still being finished
            return False
        call = <object> read(session, at.session_call)
        write(call, at.call_now, self._clock.now_ms)
        try:
            if read(session, at.session_rights) != Py_None and (refusal := self._refusal(session, waiter.argv)) is not None:
                self.plane.is_unsettled = True
                self._clients.unblock(session, error(refusal))
                return True
            pushes.waiter = session
            try:
                if type(waiter.attempt) is Attempt:
                    reply = (<Attempt> waiter.attempt).run(self, call, key)
                    if reply is not None and (<Attempt> waiter.attempt).first:  # one change for all events
                        add(self._changes, at.changes_total, 1 - called.change_count)
                    is_told = self._apply_here(waiter, call, key)
                else:
                    reply = waiter.attempt(call, key)
            except CommandError as refused:
                reply = error(refused.text)
            if not is_told and (self._changes.log or reply is not None):  # the lookup may have expired keys
                self.plane.is_unsettled = True
                self._apply(session, waiter.argv)
            pushes.waiter = None
            if read(session, at.session_blocked) != <PyObject*> waiter:  # aborted after an internal error
                pushes.behind.clear()
                return True
            if reply is not None:
                self._answer(waiter, reply)
            else:
                self._arm(waiter)
        except Exception as failed:
            pushes.waiter = None
            self.plane.is_unsettled = True
            self.plane._after.containment.retry_failed(failed, session, waiter.argv)
            return True
        if pushes.behind:
            for message in pushes.behind:
                session.transport.push(message)
            pushes.behind.clear()
        return reply is not None

    cdef bint _apply_here(self, Waiter waiter, call, bytes key) except -1:
        """Applies the attempt's changes here if only replicas, files and blocked clients need them.

        Otherwise logs them, to be applied like any command's, and returns False.
        """
        cdef Request request = called
        cdef Plane plane = self.plane
        cdef list log = self._changes.log, sinks = plane._sinks, names = []
        cdef int number, index = (<Keyspace> <object> read(call, at.call_db)).index
        cdef tuple name
        if not request.change_count:
            return not log
        is_quiet = (
            not log
            and PyList_GET_SIZE(self._watchers) == 1 + (len(plane._watched) != 0)
            and not (sinks and request.rewritten_count == NOT_REWRITTEN)
        )
        for sink in sinks:
            if sink not in plane._encoded:
                is_quiet = False
        for number in range(request.change_count if is_quiet else 0):
            change = &request.changes[number]
            name = (change.db, PyBytes_FromStringAndSize(change.key, change.size))
            if plane._watched and name in plane._watched:
                is_quiet = False
            elif waiter.takes and name[1] == key and name[0] == index:
                # Later waiters are tried anyway, unless this one took the last element.
                self._is_gone = strcmp(change.event, b"del") == 0
            elif name in (self.waited if change.event[0] else self.claimed):
                names.append(name)
        if not is_quiet:
            self._is_gone = False
            log += changes_in(request)
            if request.rewritten_count != NOT_REWRITTEN and sinks:
                self._changes.rewritten = rewritten_in(request, index)
            return False
        add(self._changes, at.changes_total, request.change_count)
        for name in names:
            self.ready[name] = None
        if sinks and request.rewritten_count:
            plane.is_unsettled = True
            feed_sinks(plane, index, in_one(request))
        return True

    cdef int _answer(self, Waiter waiter, bytes reply) except -1:
        """Sends the reply and unblocks the client."""
        cdef Plane plane = self.plane
        cdef object session = waiter.session, connection
        cdef bint is_plain = waiter.is_plain and not reply.startswith(b"-")  # errors are counted
        if not is_plain or not plane._is_free or <size_t> PyBytes_GET_SIZE(reply) > plane._look_above:
            plane.is_unsettled = True
            self._on_served(session, waiter.argv, reply)
            self._clients.unblock(session, reply)
            return 0
        write(session, at.session_blocked, None)
        del self._blocked[<object> read(session, at.session_id)]
        if waiter.timer is not None:
            (<Timer> waiter.timer).cancel()
        self._forget(waiter)
        connection = <object> read(session, at.session_transport)
        (<list> read(connection, at.connection_out)).append(reply)
        write(connection, at.connection_careful, False)
        if not is_true(connection, at.connection_queued):
            write(connection, at.connection_queued, True)
            plane.with_output.append(connection)
        if not is_steady(connection):
            plane.is_unsettled = True
            connection.resume()
        return 0


cdef class Waiting:
    """Wraps `func`, the handler of a command that may block."""

    def __init__(self, Queues queues not None, command not None):
        self.queues, self.func, self.handler = queues, command.run, command.spec.handler
        self.native = native_of(command.spec)
        self.takes, self.moves = command.spec.takes, self.native.keys_count > 1
        self.reads_streams = self.native.keys[0].keyword != NULL

    def __call__(self, call, list argv not None):
        """The reply, or a Block if the client must wait."""
        cdef int first, last
        cdef object reply = self.func(call, argv), session = call.session
        if type(reply) is bytes:
            return reply
        if session.from_primary or session.deny_blocking:  # times out at once
            return call.reply.null if self.moves else call.reply.null_array  # a move replies with one element
        last = find_keys(called, &self.native.keys[0], &first)
        return self._wait(call, argv, reply, first, last)

    cdef Waiter _wait(self, call, list argv, found, int first, int last):
        """Blocks on the keys in arguments `first` to `last`. `found` is the handler's result: see `Whole`."""
        cdef Attempt attempt = Attempt.__new__(Attempt)
        cdef bytes takes = self.takes
        cdef bint claims = False
        attempt.handler, attempt.takes = self.handler, takes
        if type(found) is tuple:
            found, attempt.args = found
            if takes == _OF_GROUP:
                # If one consumer finds nothing new, neither would the others of its group.
                takes += attempt.args[GROUP_AT]
                claims = attempt.args[CLAIM_AT] == b"CLAIM"
                if claims:
                    takes += b" " + attempt.args[CLAIM_AT + 1]
                    attempt.run(self.queues, call, b"")  # sets `due_ms`
        else:
            attempt.args, attempt.first, attempt.last = argv, first, last
            attempt.is_counted = self.native.keys[0].count_at != 0
        null = b"*-1\r\n" if read(call, at.call_reply) == at.resp2 else b"_\r\n"
        return self.queues._wait(call, argv, argv[first:last + 1], attempt, found or None, null, takes, claims)


cdef bint begin_wait(Plane plane, object connection, object session, Native native) except -1:
    """Blocks the client on the current request, the last in its input; False if Python must do it."""
    cdef object call, changes = plane._changes, found
    cdef Waiting waiting
    cdef Waiter waiter
    cdef Queues queues
    cdef list argv
    cdef int first, last
    if (
        type(native.command.run) is not Waiting
        or plane.has_expired
        or plane._io is not None
        or not is_steady(connection)
        or read(connection, at.connection_ssl) != Py_None
        or read(session, at.session_tracked) != Py_None
    ):
        return False
    waiting = native.command.run
    call = <object> read(session, at.session_call)
    set_time(plane, session)
    write(call, at.call_slot, plane.placed_slot)
    argv = args_of(plane)
    last = find_keys(plane, &native.keys[0], &first)
    # For streams, the handler returns the arguments to retry with.
    found = waiting.func(call, argv) if waiting.reads_streams else plane.wait_until_ms
    waiter = waiting._wait(call, argv, found, first, last)
    if changes.log:  # a consumer was created
        propagate_input(plane)
        plane.is_unsettled = True
        plane._after.apply(session, native.command, argv)
    elif waiting.reads_streams:
        changes.rewritten = None
    queues = waiter.queues
    waiter.is_plain = True
    write(session, at.session_blocked, waiter)
    queues._blocked[<object> read(session, at.session_id)] = session
    if waiter.deadline_ms is not None:
        waiter.timer = queues._timers.at(queues._clock.steady_after(waiter.deadline_ms - plane.now_ms), waiter)
    write(connection, at.connection_careful, True)  # Python handles any input that arrives meanwhile
    return True


def tell_slow(timing, outcome, session, command, list argv not None, elapsed_ns):
    """Reports a slow call to `timing`. If `outcome` is a block on keys, reports it when the wait ends."""
    if type(outcome) is Waiter:
        (<Waiter> outcome).at_end = lambda: timing.tell(session, command, argv, elapsed_ns)
        (<Waiter> outcome).is_plain = False
    else:
        timing.tell(session, command, argv, elapsed_ns)


def install(Plane plane not None, Queues queues not None):
    plane.queues = plane.within.queues = queues
    queues.plane = plane
