# cython: language_level=3, boundscheck=False, wraparound=False
"""Logging in, which PHP and serverless applications do for every request. `node.acl.service.Acl` has the rest.

Passwords are stored as hexadecimal SHA-256 hashes, and compared in constant time.
"""

from hashlib import sha256
from hmac import compare_digest

INTERNAL_USER = b"internal connection"
"""The name that Redis 8 nodes log in with at other nodes. It contains a space, so no user can have it."""


cpdef bytes password_hash(bytes password):
    """Returns a password's SHA-256 as 64 hexadecimal digits."""
    return (<str> sha256(password).hexdigest()).encode("ascii")


cdef class Logins:
    def __init__(self, Clock clock not None, dict users not None):
        self._now, self.users = clock, users

    cpdef bint authenticate(self, Client client, bytes name, bytes password, bytes command) except -1:
        """Logs `client` in. Returns False and changes nothing if the name or password is wrong.

        `command` is the name of the requesting command, for the ACL log. Raises CommandError when a node
        cannot log in here.
        """
        if name == INTERNAL_USER:
            return self.authenticate_node(client, password, command)
        given = password_hash(password)  # for unknown users too, so timing does not reveal which exist
        user = self.users.get(name)
        matching = [] if user is None else [known for known in user.passwords if compare_digest(given, known)]
        if user is None or not user.enabled or not (matching or user.no_password):
            self.login_failed(client, name, command)
            return False
        self.become(client, user, True)
        if client.db.cluster_enabled():  # in a cluster, the node may have to ask others for the client
            client.plain_password = password
        if not user.no_password:
            client.password_hash = matching[0]  # one object for all its clients
            user.logins[client.password_hash] = self._now.now_ms, client
        return True

    cpdef become(self, Client client, user, bint logged_in):
        client.user, client.password_hash, client.plain_password, client.authenticated = user.name, b"", None, logged_in
        client.restrict(user)
        if logged_in:
            client.trust()
