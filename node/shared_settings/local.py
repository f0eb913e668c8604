"""Applies the cluster's entries to this node, and saves them.

The cluster's value holds until that directive or user is edited in the node's own files.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from hashlib import sha256

from node.acl.service import Acl
from node.acl.user import DEFAULT, User
from node.base.errors import CommandError
from node.client.client import Client
from node.config.directive import ConfigError
from node.config.file import ConfigFileError, read_again
from node.config.table import ACLFILE
from node.context import NodeContext
from node.observe.audit import AuditEntry
from node.shared_settings.directives import shareable
from node.shared_settings.entries import (
    DELETED,
    DIRECTIVE,
    KEY,
    USER,
    Entries,
    Entry,
    changed,
    digest,
    digest_after,
    is_deletion,
    name_of,
    news,
    parts_of,
)
from node.shared_settings.saved import SavedSettings

RETRY_S = 10.0
KEY_CHANGES_KEPT = 4
DELETIONS_LISTED = 100
LOADING = "the node is loading"
REQUIREPASS, DEFAULT_USER = name_of(DIRECTIVE, b"requirepass"), name_of(USER, DEFAULT)


class LocalSettings:
    """This node's copy. `on_change` is called when its `digest` has changed."""

    def __init__(
        self,
        context: NodeContext,
        *,
        saved: SavedSettings,
        acl: Acl,
        node_id: Callable[[], str],
        is_loading: Callable[[], bool],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._audit = context.audit
        self.saved = saved
        self._acl = acl
        self._node_id = node_id
        self._is_loading = is_loading
        self._key_names = {name for name in saved.entries if parts_of(name)[0] == KEY}
        self._keys_since: dict[str, Entries] = {}
        self.has_others_users = False  # another node's change of a user has arrived
        self.has_started = False  # the first load has ended
        self.digest = digest(saved.entries)
        self.save_error = ""
        self._retry_s = 0.0
        self.on_change: list[Callable[[], None]] = []
        acl.on_read.append(self._amend)
        acl.on_loaded.append(partial(self._follow_files, USER, is_written=False))
        acl.on_saved.append(partial(self._follow_files, USER, is_written=True))
        in_config = (DIRECTIVE,) if context.config[ACLFILE] else (DIRECTIVE, USER)
        context.config.on_rewritten.append(partial(self._follow_files, *in_config, is_written=True))
        self._follow_files(DIRECTIVE, is_written=False)
        for name, entry in sorted(saved.entries.items(), key=lambda item: item[1].time_ns):
            if name not in self._key_names:
                self._audit.keep(_audited(name, entry))

    @property
    def entries(self) -> Entries:
        return self.saved.entries

    @property
    def is_loading(self) -> bool:
        return not self.has_started or self._is_loading()

    def keys(self) -> Entries:
        """The keys that have not been retired, the newest first."""
        self._key_names = {name for name in self._key_names if self.entries[name].value}
        names = sorted(self._key_names, key=lambda name: self.entries[name].version, reverse=True)
        return {name: self.entries[name] for name in names}

    def keys_since(self, earlier_digest: str) -> Entries | None:
        """All that a node with this digest lacks, if that is only the last changes of keys."""
        return self._keys_since.get(earlier_digest)

    def entries_for(self, values: Mapping[str, str | None], *, author: str) -> Entries:
        now_ns = max([time.time_ns(), *[entry.time_ns + 1 for entry in self.keys().values()]])
        return changed(self.entries, values, now_ns=now_ns, node_id=self._node_id(), author=author)

    # Entries that arrive

    def merge(
        self,
        offered: Entries,
        edits: Mapping[str, str] | None = None,
        close: Callable[[Client], None] = Client.close,
    ) -> None:
        """Applies and saves the entries that win. `close` disconnects the clients of deleted users.

        `edits` are the sender's. A node whose files have the same edit keeps it too, so that the files of a
        new node do not lose to a value that all the others have given up.
        """
        saved = self.saved
        if not (won := news(saved.entries, offered)):
            return
        saved.files.read()
        is_of_keys = all(parts_of(name)[0] == KEY for name in won)
        earlier = [*self._keys_since.items(), (self.digest, {})][-KEY_CHANGES_KEPT:] if is_of_keys else []
        self._keys_since = {before: entries | won for before, entries in earlier}
        self.digest = digest_after(self.digest, saved.entries, won)
        saved.entries |= won
        touched = [*won, *saved.pending, DEFAULT_USER]
        for name, entry in won.items():
            was_held = saved.held.pop(name, None) is not None
            saved.pending.pop(name, None)
            if parts_of(name)[0] == KEY:
                self._key_names.add(name)
                continue
            self.has_others_users |= entry.node_id != self._node_id()
            what = (
                "forgotten" if entry.value is None else "deleted" if is_deletion(name, entry.value) else "set"
            )
            self._log.notice(f"The cluster's {name!a} was {what} by {entry.author!a} on node {entry.node_id}")
            self._audit.keep(_audited(name, entry))
            is_edited = not was_held and (edits or {}).get(name) == self._edit_of(name)
            if entry.value is not None and not is_edited:
                saved.pending[name] = ""
        self._apply(close)
        self._changed(touched)

    def replace(self, offered: Entries, edits: Mapping[str, str]) -> None:
        """For a node that joins. Directives that it shared before return to the values of its own files."""
        dropped = self.saved.in_force(DIRECTIVE).keys() - {REQUIREPASS}
        if self.entries:
            self.forget()
        for name in dropped:
            with suppress(CommandError, ConfigError, ConfigFileError):
                directive = shareable(parts_of(name)[1])
                text = directive.format(read_again(self._config).config[directive])
                self._config.set_many([(directive.name.encode(), text)], is_loading=self.is_loading)
        self.merge(offered, edits)

    def forget(self) -> None:
        """For a node that leaves its cluster. Its running users and settings last until it restarts."""
        self.saved.entries, self.saved.held, self.saved.pending = {}, {}, {}
        self.digest, self._key_names, self._keys_since = digest({}), set(), {}
        self._changed()

    def retry(self) -> None:
        """Repeats what has failed. A directive may have waited for a load, or for the slot map."""
        pending = dict(self.saved.pending)
        is_due = LOADING in pending.values() or time.monotonic() >= self._retry_s
        if pending and is_due and not self.is_loading:
            self._retry_s = time.monotonic() + RETRY_S
            self.saved.files.read()
            self._apply(Client.close)
        if self.save_error or pending != self.saved.pending:
            self.save()

    def start(self) -> None:
        """Call once the node has loaded its data."""
        self.has_started = True
        self.retry()

    def _changed(self, names: Iterable[str] | None = None) -> None:
        self.save(names)
        for callback in self.on_change:
            callback()

    def save(self, changed: Iterable[str] | None = None) -> None:
        try:
            self.saved.write(changed)
            self.save_error = ""
        except OSError as error:
            if not self.save_error:
                self._log.warning(f"Can't save {self.saved.path}: {error.strerror}")
            self.save_error = f"it cannot save {self.saved.path.name}: {error.strerror}"

    def _apply(self, close: Callable[[Client], None]) -> None:
        """Users come last, since requirepass replaces the passwords of the default user."""
        pending = self.saved.pending
        directives = [name for name in pending if parts_of(name)[0] == DIRECTIVE]
        if REQUIREPASS in directives and DEFAULT_USER in self.saved.held:
            self.saved.put_off(DEFAULT_USER, "")
        with suppress(CommandError, ConfigError):  # some are valid only together
            self._set_directives(directives)
        for name in sorted(pending, key=lambda each: parts_of(each)[0] == USER):
            try:
                if parts_of(name)[0] == USER:
                    self._acl.replace_user(parts_of(name)[1], self._user_of(name), close)
                    self._hold([name])
                else:
                    self._set_directives([name])
            except CommandError as refused:
                self._put_off(name, LOADING if refused.text.startswith(b"LOADING") else _reason(refused))
            except ConfigError as refused:
                self._put_off(name, refused.reason)

    def _set_directives(self, names: list[str]) -> None:
        pairs = [(shareable(parts_of(name)[1]).name.encode(), self._text_of(name)) for name in names]
        self._config.set_many(pairs, is_loading=self.is_loading)
        self._hold(names)

    def _hold(self, names: Iterable[str]) -> None:
        for name in names:
            self.saved.pending.pop(name, None)
            self.saved.held[name] = self.saved.files.fingerprint(name)

    def _put_off(self, name: str, reason: str) -> None:
        if reason not in (LOADING, self.saved.pending.get(name)):
            self._log.warning(f"Can't apply the cluster's {name!a}: {reason}")
        self.saved.put_off(name, reason)

    def _text_of(self, name: str) -> bytes:
        return (self.entries[name].value or "").encode("latin-1")

    def _user_of(self, name: str) -> User | None:
        """None if it is deleted. Raises CommandError."""
        rules = self._text_of(name)
        return self._acl.with_rules(parts_of(name)[1], [b"reset", *rules.split(b" ")]) if rules else None

    # The node's own files

    def _amend(self, users: dict[bytes, User]) -> None:
        """Overrides the users that have just been read from the node's own files."""
        if self.saved.held:
            self.saved.files.read()
        for name in self.saved.in_force(USER):
            try:
                user = self._user_of(name)
            except CommandError as refused:
                self._put_off(name, _reason(refused))
                continue
            if user is None:
                users.pop(parts_of(name)[1], None)
            else:
                users[user.name] = user

    def _follow_files(self, *kinds: str, is_written: bool) -> None:
        """After the node has read or written these kinds of names: releases those that have another value.

        A file that was written may give one by leaving a name out, as it did before. An edit of another kind
        has yet to be read.
        """
        saved = self.saved
        if saved.held:
            saved.files.read()
        edited = [
            name
            for name, known in saved.held.items()
            if parts_of(name)[0] in kinds and (is_written or known != saved.files.fingerprint(name))
        ]
        for name in edited:
            if self._has_value(name):
                self._hold([name])
            else:
                del saved.held[name]
                self._log.notice(f"This node's own files have changed, and override the cluster's {name!a}")
        if edited:
            self.save()

    def edits(self) -> dict[str, str]:
        """The fingerprints of the names that this node's files override."""
        return {name: self._edit_of(name) for name in self.values() if self._is_released(name)}

    def _edit_of(self, name: str) -> str:
        """Comparable between nodes. A user's line is not: a node that saves it uses other words."""
        kind, subject = parts_of(name)
        if kind != USER:
            return self.saved.files.fingerprint(name)
        user = self._acl.users.get(subject)
        return "" if user is None else sha256(user.describe()).hexdigest()

    def users(self) -> dict[str, str]:
        """The fingerprints of the running users."""
        return {name: self._edit_of(name) for name in (name_of(USER, each) for each in self._acl.users)}

    def users_unlike(self, theirs: Mapping[str, str]) -> dict[str, str | None]:
        """The values that would give another node our `users`, in addition to the entries that we have."""
        ours, users = self.users(), self._acl.users
        return {
            name: users[parts_of(name)[1]].describe().decode("latin-1") if name in ours else DELETED
            for name in ours.keys() | theirs.keys()
            if parts_of(name)[0] == USER
            and ours.get(name) != theirs.get(name)
            and name not in self.saved.held
        }

    def _is_released(self, name: str) -> bool:
        return name not in self.saved.held and name not in self.saved.pending

    # Reports

    def values(self) -> Entries:
        """The users and directives that the cluster has a value for."""
        return {
            name: entry
            for name, entry in self.entries.items()
            if entry.value is not None and parts_of(name)[0] != KEY
        }

    def listed(self) -> Entries:
        """Like `values`, but of the deleted users only the latest, and those that this node still has."""
        entries, running = self.entries, {name_of(USER, name) for name in self._acl.users}
        deleted = [
            name for name, entry in entries.items() if entry.value == DELETED and name.startswith(USER)
        ]
        deleted.sort(key=lambda name: entries[name].time_ns)
        hidden = set(deleted[:-DELETIONS_LISTED]) - running
        return {
            name: entry
            for name, entry in entries.items()
            if name not in hidden and entry.value is not None and not name.startswith(KEY)
        }

    def errors(self) -> dict[str, str]:
        """Why entries could not be applied, by name."""
        return {name: reason for name, reason in self.saved.pending.items() if reason != LOADING}

    def state_of(self, name: str) -> str:
        """How one of the `values` compares with this node's: same, pending, edited or changed."""
        if name in self.saved.pending:
            return "pending"
        return "same" if self._has_value(name) else "edited" if self._is_released(name) else "changed"

    def _has_value(self, name: str) -> bool:
        kind, subject = parts_of(name)
        try:
            if kind == USER:
                ours, theirs = self._acl.users.get(subject), self._user_of(name)
                return (ours and ours.describe()) == (theirs and theirs.describe())
            directive = shareable(subject)
            running = self._config[directive]
            return bool(directive.parse_text(self._text_of(name), running) == running)
        except CommandError, ConfigError:
            return False


def _audited(name: str, entry: Entry) -> AuditEntry:
    verb = "unshared" if entry.value is None else "deleted" if is_deletion(name, entry.value) else "set"
    return AuditEntry(min(entry.time_ns // 1_000_000, 1 << 46), "setting", entry.author, f"{verb} {name}")


def _reason(refused: CommandError) -> str:
    return refused.text.removeprefix(b"ERR ").decode("ascii", "backslashreplace")
