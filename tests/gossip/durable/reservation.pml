/* Invariant 7 of gossip/durable: no record becomes active beside a winner by Redis's rule.

   A primary reserves the record and activates it (protocol.py, leader.py). Another node, or the primary after
   a restart, reads the record or retires the reservation (candidate.py). A replica that knows no record asks
   for votes (gossip/elections/election.py). The primary never hears of its victory.

   PREPARE is one step here; register.pml has its details. An ACCEPT may reach any of the three voters, so
   they also act on values that are never chosen. A vote stays open while its candidate is silent, also after a restart
   (keeper.py).

   Each NO_... switch removes one rule. FINISHES fails if a record can become active. */

#define ROUNDS 5

#define RETIRED 0
#define RESERVED 1
#define CLOSED 2  /* reserved, in an epoch that nobody leads */
#define ACTIVE 3

#define only(n) (1 << (n))
#define has(nodes, n) (((nodes) >> (n)) & 1)
#define is_majority(nodes) (((nodes) & ((nodes) - 1)) != 0)

byte promised[3], version[3], accepted[3];
byte ballots;
byte votes, open_votes;
byte know_winner;  /* the voters that have heard its claim */
bool is_active;

#define is_primary (_pid == 0)

#if defined(NO_WAIT_FOR_VOTE)
#define refusing know_winner
#elif defined(NO_CLAIM_CHECK)
#define refusing open_votes
#else
#define refusing (open_votes | know_winner)
#endif

#ifdef NO_RESERVATION
#define may_activate true
#else
#define may_activate (known == RESERVED && value == RESERVED)
#endif

#ifdef NO_CLOSING
#define after(value) RETIRED
#else
#define after(value) (value == RESERVED -> CLOSED : RETIRED)
#endif

inline prepare(a, b, is_read) {
  ballots < ROUNDS;
  ballots++; ballot = ballots; promised[a] = ballot; promised[b] = ballot; agreed = 0;
  value = (version[a] > version[b] -> accepted[a] : accepted[b]);
  if
  :: is_primary && value != ACTIVE -> value = (may_activate -> ACTIVE : RESERVED)
  :: !is_primary && !is_read && value != ACTIVE && (value == known || value == RESERVED) ->
     value = after(value)
  :: else
  fi;
  known = (is_primary && value == ACTIVE -> known : RETIRED)
}

inline accept_value(n) {
  ballot && ballot >= promised[n] && !(is_primary && value == RESERVED && has(refusing, n));
  promised[n] = ballot; version[n] = ballot; accepted[n] = value; agreed = agreed | only(n);
  if
  :: is_majority(agreed) -> known = value; is_active = is_active || value == ACTIVE
  :: else
  fi
}

#define rounds(a, b) \
  :: d_step { prepare(a, b, false) } :: d_step { prepare(a, b, true) } :: d_step { accept_value(a) }

active [2] proctype proposer() {
  byte ballot, value, agreed, known;
  do
  rounds(0, 1) rounds(1, 2) rounds(2, 0)
  od
}

#ifdef NO_REFUSED_VOTE
#define may_vote(n) true
#else
#define may_vote(n) (accepted[n] == RETIRED)
#endif

#define voter(n) \
  :: d_step { !has(votes, n) && may_vote(n) -> votes = votes | only(n); open_votes = open_votes | only(n) } \
  :: d_step { is_majority(votes) -> know_winner = know_winner | only(n); open_votes = open_votes & ~only(n) }

active proctype election() {
  do
  voter(0) voter(1)  /* by symmetry, any majority */
  :: assert(!(is_active && is_majority(votes)))
#ifdef FINISHES
  :: assert(!is_active)
#endif
  od
}
