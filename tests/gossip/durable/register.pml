/* Invariant 1 of gossip/durable: chosen values form one sequence (proposer.py, keeper.py).

   A value is the set of rounds that it derives from. Each round has its own ballot and may stop anywhere, so
   a proposer's restart is another round. Requests arrive late, twice or never. A voter's variables are on its
   disk, so its restart is only a time without steps.

     SEQUENCE   three rounds among the voters {0,1,2}
     CHANGE     two rounds, while those voters become {1,2,3}; ../voters.pml shows that they agree on this

   Each NO_... switch removes one rule. FINISHES fails if the last round builds on all others. */

#define OLD 0
#define JOINT 1
#define NEW 2

#define only(n) (1 << (n))
#define two_or_more(nodes) (((nodes) & ((nodes) - 1)) != 0)
#define is_majority(s, nodes) ((s == NEW || two_or_more(nodes & 7)) && (s == OLD || two_or_more(nodes & 14)))
#define max(a, b) (a > b -> a : b)

#ifdef CHANGE
#define ROUNDS 2
#define LAST_STAGE NEW
#else
#define ROUNDS 3
#define LAST_STAGE OLD
#endif

byte stage[4], promised[4];
byte accepted[4];  /* a value's highest bit is its version, so the later value is the greater */
byte announced;    /* the latest stage */
byte chosen[3];    /* by ballot */

#define precedes(a, b) (!chosen[b] || !(chosen[a] & ~chosen[b]))

#ifdef NO_STAGE_IN_ANSWERS
#define is_same_stage(n) true
#else
#define is_same_stage(n) (stage[n] == my_stage)
#endif

#ifdef NO_PROMISE
#define is_high_enough(n) true
#else
#define is_high_enough(n) (ballot >= promised[n])
#endif

inline answer(n) {
  is_same_stage(n) && is_high_enough(n) && (n != 3 || my_stage != OLD) && (n != 0 || my_stage != NEW);
  promised[n] = ballot; agreed = agreed | only(n);
  if
  :: is_prepared -> accepted[n] = value
  :: else -> value = max(value, accepted[n])
  fi
}

active [ROUNDS] proctype proposer() {
  byte ballot = _pid, my_stage, value, agreed;
  bool is_prepared;
  do
  :: d_step { !is_prepared && !agreed && my_stage < announced -> my_stage++ }
  :: d_step { answer(0) } :: d_step { answer(1) } :: d_step { answer(2) } :: d_step { answer(3) }
  :: d_step {
       !is_prepared && is_majority(my_stage, agreed);
       is_prepared = true; value = value | only(ballot); agreed = 0
     }
  :: atomic {
       is_prepared && is_majority(my_stage, agreed);
       chosen[ballot] = value;
       assert(precedes(0, 1) && precedes(0, 2) && precedes(1, 2));
#ifdef FINISHES
       assert(my_stage != LAST_STAGE || value != only(ROUNDS) - 1);
#endif
       my_stage = 0; value = 0; agreed = 0; break
     }
  od
}

#ifdef NO_SAVE
active proctype restart() { d_step { promised[1] = 0; accepted[1] = 0 } }
#endif

#ifdef CHANGE /* --- COLLECT and INSTALL (gossip/voting/voter_change.py) ----------------------------------------- */

inline carry(n) {
  stage[n] == JOINT && announced == JOINT && n != (is_collected -> 0 : 3);
  answers = answers | only(n);
  if
  :: is_collected -> promised[n] = max(promised[n], promise); accepted[n] = max(accepted[n], copy)
  :: else ->
#ifndef NO_CARRIED_PROMISE
     promise = max(promise, promised[n]);
#endif
#ifndef NO_CARRIED_VALUE
     copy = max(copy, accepted[n]);
#endif
  fi
}

#define voter(n) :: d_step { stage[n] < announced -> stage[n]++ } :: d_step { carry(n) }

active proctype coordinator() {
  byte answers, promise, copy;
  bool is_collected;
  announced = JOINT;
  do
  voter(0) voter(1) voter(2) voter(3)
  :: d_step { !is_collected && is_majority(OLD, answers) -> is_collected = true; answers = 0 }
  :: d_step {
       is_collected && is_majority(NEW, answers);
       announced = NEW; answers = 0; promise = 0; copy = 0
     }
  od
}

#endif
