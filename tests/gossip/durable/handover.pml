/* A slot's handover beside elections in two shards with records (gossip/durable/moves.py).

   The properties: after the grant only one shard serves the slot, only with all its keys, and some shard keeps them.

   By register.pml, each record is one sequence of values. A leader's proposal may also take effect in the election
   that replaces it. By data.pml, a successor has what was confirmed. Any value that was ever chosen may be
   reported at any later time. Gossip is left out: each leader may believe at any time that the slot is its shard's.

   Each NO_ switch removes a rule. FINISHES fails if the target can serve after both have dropped the move,
   and RESUMES if the source can after the target has dropped it. */

#define NONE 0
#define EXPECTED 1
#define GIVEN 2
#define TAKEN 3

byte source_move, target_move;
bool source_barred, source_replaced, target_replaced;
bool has_grant = true, proposes_given, may_expect = true;  /* in the first leaders' memory */
bool source_keys = true, target_keys, are_confirmed;
bool said_ready, said_given, said_taken, source_ended, target_ended;  /* messages, which stay in the network */
bool source_served, target_served, is_taken;

#ifdef NO_FINAL_READY
#define is_paused has_grant
#else
#define is_paused (has_grant || proposes_given)
#endif

#ifdef NO_FINAL_ANSWER
#define source_is_closed (source_move == NONE)
#else
#define source_is_closed (source_move == NONE && !has_grant && !proposes_given)
#endif

#ifdef NO_LASTING_BAR
#define is_barred (source_move == GIVEN)
#else
#define is_barred source_barred
#endif

#ifdef NO_WAIT_FOR_TAKEN
#define may_drop_given true
#else
#define may_drop_given (said_taken || target_ended)
#endif

#ifdef NO_CONFIRMED_KEYS
#define is_ready target_keys
#else
#define is_ready are_confirmed
#endif

#ifdef NO_WAIT_FOR_GIVEN
#define may_take said_ready
#else
#define may_take said_given
#endif

active proctype source_shard() {
  do
  :: has_grant = false  /* withdrawn */
#ifdef NO_OPEN_GRANT
  :: d_step { said_ready && !source_barred -> has_grant = false; proposes_given = true }
#else
  :: d_step { said_ready && has_grant -> has_grant = false; proposes_given = true }
#endif
  :: d_step { proposes_given -> proposes_given = false; source_move = GIVEN; source_barred = true }
  :: d_step { source_replaced = true; has_grant = false; proposes_given = false }
  :: d_step { source_move == GIVEN -> said_given = true }
  :: d_step { source_is_closed -> source_ended = true }
  :: d_step { source_move == GIVEN && may_drop_given -> source_move = NONE; source_keys = false }
  :: d_step { !is_paused && !is_barred -> assert(source_keys); source_served = true }
  od
}

active proctype target_shard() {
  do
  :: d_step { may_expect -> may_expect = false; target_move = EXPECTED }
  :: d_step { !target_replaced && target_move == EXPECTED -> target_keys = true }
  :: d_step { target_keys -> are_confirmed = true }
  :: d_step { !target_replaced && target_move == EXPECTED && is_ready -> said_ready = true }
  :: d_step { target_replaced = true; may_expect = false }
  :: d_step { target_replaced = true; may_expect = false; target_keys = are_confirmed }
  :: d_step { target_move == EXPECTED && may_take -> target_move = TAKEN; is_taken = true }
  :: d_step { target_move == EXPECTED && source_ended -> target_move = NONE; target_keys = false; are_confirmed = false }
  :: d_step { target_move == TAKEN -> said_taken = true }
  :: d_step { target_move == TAKEN -> target_move = NONE }  /* also if the source only seems gone */
  :: d_step { target_move == NONE && !may_expect -> target_ended = true }
  :: d_step { is_taken -> assert(target_keys); target_served = true }
  od
}

active proctype properties() {
  do
  :: assert(!(source_served && target_served))
  :: assert(source_keys || target_keys)
#ifdef FINISHES
  :: assert(!(target_served && target_replaced && source_replaced && source_move == NONE && target_move == NONE))
#endif
#ifdef RESUMES
  :: assert(!(source_served && said_ready && target_move == NONE))
#endif
  od
}
