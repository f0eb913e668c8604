/* A transaction across three shards with records, beside any number of elections (node/proxy/commit).

   The properties: a part that has run for good has no sibling that is dropped, missing, or open to other requests.

   Each shard has a log: nothing, PREPARED, and then DONE and FORGOTTEN, or DROPPED. By data.pml a prefix of it
   is lasting, because it is confirmed or below the floor. A successor has that prefix and perhaps more, up to all
   that a re-elected leader has never had confirmed. Messages stay in the network, and may be lost or arrive at any
   later time. An answer that waits until it is lasting is modelled as one that is made then.
   Shard 0 may give away its last slots and vanish.

   Each NO_ switch removes a rule. RESOLVES fails if all shards can run their parts without the client's node, and
   forget their marks, and ABORTS if all can drop theirs without it. */

#define NOTHING 0
#define PREPARED 1
#define DONE 2
#define FORGOTTEN 3
#define DROPPED 4

byte log[3], lasting[3];
bool is_reserved[3], is_linked[3];  /* in the leader's memory */
bool was_granted[3], said_prepared[3], said_unneeded[3];  /* messages */
bool said_unknown, said_done, has_refused, asks_outcome, asks_for_marks;
bool has_vanished, has_client = true;
bool is_dormant[3];  /* a deposed leader's reservation, or its empty log */

#define next(i) ((i + 1) % 3)
#define last(i) ((i + 2) % 3)
#define all(flags) (flags[0] && flags[1] && flags[2])
#define exists(i) (i != 0 || !has_vanished)
#define has_run(i) (lasting[i] == DONE || lasting[i] == FORGOTTEN)
#define is_undecided(i) (log[i] == PREPARED && !is_linked[i])

#ifdef NO_WAIT_FOR_ALL_GRANTS
#define may_prepare(i) was_granted[i]
#else
#define may_prepare(i) all(was_granted)
#endif

#ifdef NO_LASTING_VOTE
#define may_vote(i) (log[i] == PREPARED)
#else
#define may_vote(i) (lasting[i] == PREPARED)
#endif

#ifdef NO_LASTING_ANSWER
#define may_answer(i) true
#else
#define may_answer(i) (lasting[i] == log[i])
#endif

#ifdef NO_WAIT_FOR_REFUSAL
#define may_discard true
#else
#define may_discard has_refused
#endif

#ifdef NO_WAIT_FOR_ANSWER
#define may_drop true
#else
#define may_drop said_unknown
#endif

#ifdef NO_WAIT_TO_FORGET
#define is_unneeded(i) true
#else
#define is_unneeded(i) (said_unneeded[i] || !exists(i))
#endif

#ifdef NO_EMPTY_TABLE
#define may_vanish (log[0] != PREPARED)
#else
#define may_vanish (log[0] != PREPARED && log[0] != DONE)
#endif

#ifdef NO_DROP_FOR_VANISHED
#define without_vanished DONE
#else
#define without_vanished DROPPED
#endif

#ifdef NO_INHERITED_SLOTS
#define is_open(i) (log[i] != PREPARED || !is_linked[i])
#else
#define is_open(i) (log[i] != PREPARED)
#endif

inline decide(outcome) {
  log[i] = outcome; is_linked[i] = false
}

inline elect(kept) {
  log[i] = kept; is_linked[i] = false;
#ifdef NO_END_BY_ELECTION
  if
  :: is_reserved[i] != is_dormant[i] -> is_reserved[i] = !is_reserved[i]; is_dormant[i] = !is_dormant[i]
  :: else
  fi
#else
  is_reserved[i] = false;
#endif
#ifdef NO_ENTRY_BEFORE_ANSWER
  is_dormant[i] = is_dormant[i] || kept == NOTHING
#endif
}

active [3] proctype shard() {
  byte i = _pid;
  do
  /* with the client's node */
  :: d_step { exists(i) && has_client && !was_granted[i] -> was_granted[i] = true; is_reserved[i] = true }
  :: d_step { is_reserved[i] -> is_reserved[i] = false }
  :: d_step { may_prepare(i) && is_reserved[i] -> is_reserved[i] = false; log[i] = PREPARED; is_linked[i] = true }
  :: d_step { may_prepare(i) && !is_reserved[i] && log[i] == NOTHING && !is_dormant[i] -> has_refused = true }
  :: d_step { is_linked[i] && may_vote(i) -> said_prepared[i] = true }
  :: d_step { has_client && log[i] == PREPARED && all(said_prepared) -> decide(DONE) }
  :: d_step { has_client && log[i] == PREPARED && may_discard -> decide(DROPPED) }
  :: d_step { is_linked[i] -> is_linked[i] = false }

  /* the log */
  :: d_step { lasting[i] != log[i] -> lasting[i] = (lasting[i] == NOTHING -> PREPARED : (log[i] == DROPPED -> DROPPED : lasting[i] + 1)) }
  :: d_step { elect(lasting[i]) }
  :: d_step { elect(log[i]) }
  :: d_step { log[i] > PREPARED && lasting[i] == NOTHING -> elect(PREPARED) }
  :: d_step { log[i] == FORGOTTEN && lasting[i] < DONE -> elect(DONE) }

  /* asking */
  :: d_step { is_undecided(i) -> asks_outcome = true }
  :: d_step { is_undecided(i) && (said_done || said_prepared[next(i)] && said_prepared[last(i)]) -> decide(DONE) }
  :: d_step { is_undecided(i) && may_drop -> decide(DROPPED) }
  :: d_step { is_undecided(i) && has_vanished && said_prepared[3 - i] -> decide(without_vanished) }
  :: d_step { log[i] == DONE -> asks_for_marks = true }
  :: d_step { log[i] == DONE && is_unneeded(next(i)) && is_unneeded(last(i)) -> log[i] = FORGOTTEN }

  /* answering */
  :: d_step {
       exists(i) && asks_outcome && may_answer(i) ->
       if
       :: log[i] == PREPARED -> said_prepared[i] = true
       :: log[i] == DONE -> said_done = true
       :: else ->
          said_unknown = true;
#ifndef NO_END_BY_QUESTION
          is_reserved[i] = false
#endif
       fi
     }
  :: d_step { exists(i) && asks_for_marks && may_answer(i) && log[i] != PREPARED -> said_unneeded[i] = true }
#ifdef NO_ENTRY_BEFORE_ANSWER
  :: d_step { asks_outcome && is_dormant[i] -> said_unknown = true }
#endif
  od
}

active proctype cluster() {
  do
  :: d_step { may_vanish && lasting[0] == log[0] && !is_reserved[0] -> has_vanished = true }
#if defined(RESOLVES) || defined(ABORTS)
  :: d_step { log[0] + log[1] + log[2] == NOTHING -> has_client = false }
#endif
  od
}

#define is_whole_at(i) (log[i] != NOTHING && log[i] != DROPPED && (log[i] != PREPARED || !is_open(i)))

active proctype properties() {
  do
  :: assert(!(has_run(0) || has_run(1) || has_run(2)) || is_whole_at(0) && is_whole_at(1) && is_whole_at(2))
#ifdef RESOLVES
  :: assert(has_client || lasting[0] != FORGOTTEN || lasting[1] != FORGOTTEN || lasting[2] != FORGOTTEN)
#endif
#ifdef ABORTS
  :: assert(has_client || lasting[0] != DROPPED || lasting[1] != DROPPED || lasting[2] != NOTHING)
#endif
  od
}
