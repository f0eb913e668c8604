/* One key of a slot that leaves key by key, beside elections in both shards (node/slot_migration/key_moves.py).

   The property: a client reads the key's last confirmed value, on the source or where ASK or MOVED sends it.

   By data.pml, a successor has the confirmed changes and any prefix of the others, and a replaced leader confirms
   nothing. It may still send, and under its lease answer reads. A request on an open connection arrives at any later
   time, also after its sender has given up. Clients write 1 or 2, or delete. A copy expires with its original.

   Each NO_ switch removes a rule. FINISHES fails if the key can move after an election and a doubt. */

#define MISSING 0
#define OPEN 3      /* the other changes in the source's stream */
#define LEFT 4
#define EXPIRED 5
#define NOTHING 6   /* no request */
#define LINKS 2
#define BACKLOG 2

byte truth = 1, confirmed = 1, on_target;
bool confirmed_open, was_asked, is_ended, was_replaced, was_settled;
byte stream[BACKLOG], pending;
byte value = 1;  /* the leader's memory */
bool is_open, in_doubt, key_in_doubt, in_flight;

mtype = { idle, connected, cleared, sent, answered };
mtype stage[LINKS] = idle;
byte request[LINKS] = NOTHING, held[LINKS];  /* what the key becomes on the target; the sender's value */
bool is_up[LINKS], is_current[LINKS], settles[LINKS];
hidden byte i;

#ifdef NO_CONFIRMED_ASK
#define may_ask true
#else
#define may_ask (pending == 0)
#endif

#ifdef NO_CONFIRMED_END
#define may_end true
#else
#define may_end (pending == 0)
#endif

#ifdef NO_HELD_WRITES
#define may_write true
#else
#define may_write (!in_flight && !in_doubt)
#endif

#ifdef NO_HELD_ASK
#define is_quiet true
#else
#define is_quiet (!in_flight && !in_doubt)
#endif

#ifdef NO_QUIET_END
#define is_quiet_at_end true
#else
#define is_quiet_at_end (!in_flight && !in_doubt)
#endif

#ifdef NO_CONFIRMED_SENDER
#define may_send true
#else
#define may_send (is_current[n] && pending == 0)
#endif

inline apply(change, key, open) {
  if
  :: change == OPEN -> open = true
  :: change == LEFT || change == EXPIRED -> key = MISSING
  :: else -> key = change
  fi
}

inline append(change) { stream[pending] = change; pending++; apply(change, value, is_open) }

inline close(link) { is_up[link] = false; request[link] = NOTHING }

inline finish() { stage[n] = idle; is_current[n] = false; settles[n] = false; held[n] = MISSING }

inline elect(kept) {
  value = confirmed; is_open = confirmed_open; pending = kept;
  for (i : 0 .. BACKLOG - 1) {
    if
    :: i < kept -> apply(stream[i], value, is_open)
    :: else -> stream[i] = 0
    fi
  }
  for (i : 0 .. LINKS - 1) { is_current[i] = false }
  in_flight = false;
#ifdef NO_DOUBT_AFTER_ELECTION
  in_doubt = false; key_in_doubt = false;
#else
  in_doubt = is_open && !is_ended; key_in_doubt = in_doubt && value;
#endif
#ifdef FINISHES
  was_replaced = true
#endif
}

active proctype source_shard() {
  do
  :: d_step { pending < BACKLOG && !is_open -> append(OPEN) }
  :: d_step { pending < BACKLOG && may_write && (value || !is_open) -> append(1) }
  :: d_step { pending < BACKLOG && may_write && (value || !is_open) -> append(2) }
  :: d_step { pending < BACKLOG && may_write && value -> append(MISSING) }
  :: d_step { pending < BACKLOG && value -> append(EXPIRED) }
  :: d_step { pending ->
       if
       :: stream[0] < OPEN -> truth = stream[0]
       :: stream[0] == EXPIRED ->
          truth = MISSING;
          on_target = (on_target == confirmed -> MISSING : on_target);
          for (i : 0 .. LINKS - 1) {
            request[i] = (request[i] == confirmed -> MISSING : request[i]);
            held[i] = (!settles[i] && held[i] == confirmed -> MISSING : held[i])
          }
       :: else
       fi;
       apply(stream[0], confirmed, confirmed_open);
       stream[0] = stream[1]; stream[1] = 0; pending-- }
  :: d_step { !is_ended && pending == 0 && (value || !is_open) -> assert(value == truth) }
  :: d_step { is_open && !value && is_quiet && may_ask -> was_asked = true }
  :: d_step { is_open && !value && is_quiet_at_end && may_end -> is_ended = true; in_doubt = false }
  :: d_step { elect(0) }
  :: d_step { pending >= 1 -> elect(1) }
  :: d_step { pending == 2 -> elect(2) }
  od
}

/* A MIGRATE, or the settling of a doubt. */
active [LINKS] proctype sender() {
  byte n = _pid - 1;
  do
  :: d_step { stage[n] == idle && !is_up[n] && is_open && value && !in_flight && !in_doubt ->
       in_flight = true; is_current[n] = true; held[n] = value; stage[n] = connected }
  :: d_step { stage[n] == idle && !is_up[n] && in_doubt && !is_current[1 - n] ->
       settles[n] = true; is_current[n] = true; held[n] = key_in_doubt; stage[n] = connected }
  :: d_step { stage[n] == connected && !is_up[n] -> is_up[n] = true }
  :: d_step { stage[n] == connected && is_up[n] && may_send -> stage[n] = cleared }
  :: d_step { stage[n] == cleared && is_up[n] && !settles[n] -> request[n] = held[n]; stage[n] = sent }
  :: d_step { stage[n] == cleared && is_up[n] && settles[n] ->
#ifndef NO_CLOSED_LINKS
       close(1 - n);
#endif
       if
#ifndef NO_DELETED_COPIES
       :: held[n] -> request[n] = MISSING; stage[n] = sent
#endif
       :: else -> stage[n] = answered
       fi }
#ifdef NO_CONFIRMED_TARGET  /* a replaced primary answers, and has no copy */
  :: d_step { stage[n] == cleared && is_up[n] && settles[n] && !on_target -> stage[n] = answered }
#endif
  :: d_step { request[n] != NOTHING ->
       on_target = request[n]; request[n] = NOTHING; stage[n] = (stage[n] == sent -> answered : stage[n]) }
  :: d_step { stage[n] == answered && is_current[n] && pending < BACKLOG ->
       if
       :: settles[n] -> in_doubt = false; key_in_doubt = false; was_settled = was_replaced
       :: else -> append(LEFT); in_flight = false
       fi;
       finish(); close(n) }
  :: d_step { stage[n] != idle ->  /* gives up */
       if
       :: is_current[n] && !settles[n] ->
          in_flight = false;
#ifndef NO_DOUBT_AFTER_TIMEOUT
          in_doubt = !is_ended && (stage[n] == sent || stage[n] == answered); key_in_doubt = in_doubt
#endif
       :: else
       fi;
       finish() }
  :: d_step { is_up[n] -> close(n) }  /* also when the target changes its role */
  od
}

active proctype target_clients() {
  was_asked || is_ended;
  do
  :: assert(on_target == truth)
#ifdef FINISHES
  :: assert(!(is_ended && was_settled && on_target))
#else
  :: d_step { on_target = 1; truth = 1 }
  :: d_step { on_target = 2; truth = 2 }
  :: d_step { on_target = MISSING; truth = MISSING }
#endif
  od
}
