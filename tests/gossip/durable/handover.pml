/* A slot's atomic handover beside elections in two durable shards (gossip/ownership/handover.py, node/slot_migration).

   The property: after the pause, only one shard serves the slot, and only with all its keys. The source does
   not serve a slot that the target claims either, since that claim may win later.

   Each shard has a leader and an in-sync successor, which also stands for the leader after a restart. By
   data.pml, the successor has what was confirmed. A replaced leader need not know it. Timeouts end at any
   time. Config epochs are left out: the target's claim is above the source's, and may be above its
   successor's.

   The code does not keep the property. Each of these switches adds a rule that it lacks:

     RECORDED_GRANT      the source records the move before it grants, and a successor keeps the slot closed
     CONFIRMED_REFUSAL   the slot reopens only once the target's shard has confirmed the import's failure
     CONFIRMED_FINISH    the target claims only once its shard has confirmed the import's success

   BOTH_SERVE ignores a mere claim. FINISHES fails if the target's successor can serve, and RESUMES if the
   source's can after a grant. */

#define LEADER 0
#define SUCCESSOR 1

#define OPEN 0
#define SUCCESS 1
#define FAILURE 2

#define only(n) (1 << (n))
#define has(nodes, n) (((nodes) >> (n)) & 1)
#define is_majority(nodes) (((nodes) & ((nodes) - 1)) != 0)

byte know_claim;  /* the voters that have heard the target shard's claim */

bit source, target;  /* whom each record names */
bool is_recorded, is_granted, is_closed[2], source_served;
byte votes;  /* for the source's successor, with the slot in its claim */
byte blank;  /* the voters that have told the source of no claim */

byte outcome[2];  /* FINISH, on the target's nodes */
bool has_keys[2] = {1, 0};
bool claims[2], is_refused, target_served;

#define is_claimed (claims[LEADER] || claims[SUCCESSOR])
byte confirmed;  /* the outcome */

active [3] proctype voter() {
  do
  :: d_step { is_claimed -> know_claim = know_claim | only(_pid) }
  :: d_step { !has(know_claim, _pid) -> votes = votes | only(_pid) }
#ifndef CONFIRMED_REFUSAL
  :: d_step { is_granted && !has(know_claim, _pid) -> blank = blank | only(_pid) }
#endif
  od
}

active proctype source_shard() {
  is_closed[LEADER] = true;
  do
#ifndef RECORDED_GRANT
  :: is_granted = true
#else
  :: d_step { source == LEADER && is_closed[LEADER] -> is_recorded = true }
  :: d_step { is_recorded -> is_granted = true }
#endif
  :: d_step { source == LEADER && is_majority(votes) -> source = SUCCESSOR; is_closed[source] = is_recorded }
  :: d_step { is_refused || is_majority(blank) -> is_closed[source] = false; is_recorded = false }
  :: d_step { !is_closed[source] -> source_served = true }
  od
}

#ifndef CONFIRMED_FINISH
#define may_claim(n) (outcome[n] == SUCCESS)
#else
#define may_claim(n) (outcome[n] == SUCCESS && confirmed == SUCCESS)
#endif

#ifndef CONFIRMED_REFUSAL
#define may_refuse (outcome[LEADER] == FAILURE || target == SUCCESSOR)  /* a replica owns no slots */
#else
#define may_refuse (confirmed == FAILURE)
#endif

active proctype target_shard() {
  do
  :: d_step { outcome[LEADER] == OPEN && is_granted -> outcome[LEADER] = SUCCESS }
  :: d_step { outcome[LEADER] == OPEN -> outcome[LEADER] = FAILURE }
  :: d_step { target == LEADER -> has_keys[SUCCESSOR] = true; outcome[SUCCESSOR] = outcome[LEADER] }
  :: confirmed = outcome[SUCCESSOR]
  :: d_step { may_claim(LEADER) -> claims[LEADER] = true }
  :: d_step { target == LEADER && claims[LEADER] -> target = SUCCESSOR; claims[SUCCESSOR] = true }
  :: d_step { target == LEADER -> target = SUCCESSOR }  /* without having heard the claim */
  :: d_step { target == SUCCESSOR && may_claim(SUCCESSOR) -> claims[SUCCESSOR] = true }
  :: d_step { target == SUCCESSOR && outcome[target] == OPEN && !claims[target] -> outcome[target] = FAILURE }
  :: d_step { may_refuse -> is_refused = true }
  :: d_step {
       claims[target] && (target == SUCCESSOR || is_majority(know_claim));
       assert(has_keys[target]); target_served = true
     }
  od
}

active proctype property() {
  do
  :: assert(!(source_served && target_served))
#ifndef BOTH_SERVE
  :: assert(!(source_served && is_claimed))
#endif
#ifdef FINISHES
  :: assert(!(target_served && !claims[LEADER]))
#endif
#ifdef RESUMES
  :: assert(!(source_served && is_granted && is_closed[LEADER]))
#endif
  od
}
