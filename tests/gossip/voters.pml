/* A model of one change of the voter set (gossip/voting/voter_change.py). test_voters_model.py runs SPIN on it.

   The voters {0,1,2} are to become A = {1,2,3} or B = {0,2,3}. Any two of these sets have majorities that
   share no node. Coordinators, candidates and primaries are kept apart from the voters: a node with two roles
   is the case in which it answers its own request at once.

   Faults. A request stays in the network for ever, so it arrives late, twice or never, and its answer may be
   lost. A node adopts any later stage that has been announced, or stays stale. A voter's variables are on its
   disk, so its crash is only a time without steps; if it loses the disk, it takes no step again. A coordinator
   that crashes loses the answers that it has counted, and it or another starts over.

   Each run checks one property, chosen with -D, because their product is too large:

     AGREEMENT   competing coordinators never announce different successors
     ELECTIONS   no epoch has two winners
     ENROLMENT   a fact that a majority has confirmed (a claim) is known to a voter of every
                 later election
     LEASE       no candidate wins while the primary's lease lasts

   Each NO_... switch removes one rule, and must break a property. FINISHES fails if new voters can elect a
   candidate, which shows that the properties do not hold merely because nothing happens.

   Left to the simulator (gossip/testing/voter_chaos.py): real time, Redis's rule as the old or new set,
   successive changes, and liveness. The code's further conditions only refuse steps that the model allows. */

#define OLD 0
#define A 1  /* as stages, A and B are the joint ones */
#define B 2
#define final(value) ((value) + 2)
#define level(s) (((s) + 1) / 2)  /* 0: old, 1: joint, 2: final */
#define successor(s) (2 - (s) % 2)

#define only(n) (1 << (n))
#define has(nodes, n) (((nodes) >> (n)) & 1)
#define two_or_more(nodes) (((nodes) & ((nodes) - 1)) != 0)
#define old_majority(nodes) two_or_more((nodes) & 7)
#define new_majority(s, nodes) two_or_more((nodes) & (successor(s) == A -> 14 : 13))
#define is_majority(s, nodes) ((level(s) == 2 || old_majority(nodes)) && (s == OLD || new_majority(s, nodes)))
#define is_announced(s) has(announced, s)

byte stage[4];               /* by voter */
byte announced = only(OLD);  /* the stages that some node has adopted */
byte chosen;                 /* A or B */

inline announce_joint(value) {
  assert(chosen == 0 || chosen == value);
  chosen = value;
#ifdef NO_JOINT_STAGE
  announced = announced | only(final(value))
#else
  announced = announced | only(value)
#endif
}

#ifdef AGREEMENT /* --- PREPARE and ACCEPT ------------------------------------------------------------------ */

byte promised[3], accepted_ballot[3], accepted_value[3];

#ifdef NO_PROMISE
#define may_accept(n) true
#else
#define may_accept(n) (ballot >= promised[n])
#endif

inline promise(n, is_heard) {
  stage[n] == OLD && ballot >= promised[n];
  promised[n] = ballot;
  if
  :: is_heard && !is_prepared ->
     answers = answers | only(n); blank = blank | ((accepted_ballot[n] == 0) << n);
     if
#ifndef NO_ADOPTED_VALUE
     :: accepted_ballot[n] > highest -> highest = accepted_ballot[n]; value = accepted_value[n]
#endif
     :: else
     fi
  :: else
  fi
}

inline accept_value(n, is_heard) {
  is_prepared && stage[n] == OLD && may_accept(n);
  promised[n] = ballot; accepted_ballot[n] = ballot; accepted_value[n] = value;
  answers = answers | (is_heard << n)
}

/* The coordinator, if it is this voter, drops a proposal that the promises show was not chosen. */
inline drop(n) { old_majority(blank) && promised[n] == ballot; accepted_ballot[n] = 0; accepted_value[n] = 0 }

inline leave_old_stage(n) {
  chosen && stage[n] == OLD;
  stage[n] = chosen; promised[n] = 0; accepted_ballot[n] = 0; accepted_value[n] = 0
}

#define acceptor(n) \
  :: d_step { promise(n, true) } :: d_step { promise(n, false) } \
  :: d_step { accept_value(n, true) } :: d_step { accept_value(n, false) } \
  :: d_step { drop(n) } :: d_step { leave_old_stage(n) }

active [3] proctype proposal() {
  byte ballot = _pid + 1, value = A + _pid % 2, highest, answers, blank;
  bool is_prepared;
  do
  acceptor(0) acceptor(1) acceptor(2)
  :: d_step { !is_prepared && old_majority(answers) -> is_prepared = true; answers = 0; highest = 0; blank = 0 }
  :: d_step { is_prepared && old_majority(answers) -> announce_joint(value) }
  od
}

#else /* --- COLLECT, INSTALL and RELEASE; by AGREEMENT and symmetry, the successor is A ------------------- */

/* The voters that refuse a candidate because of what they know. For ELECTIONS they have voted in the one
   epoch that is modelled; for ENROLMENT they know the fact. */
byte informed;
bit is_epoch_used;  /* whether the final stage comes with that epoch, so that its candidates take a later one */
bit is_won;

/* For LEASE. A voter does not vote while the primary's last contact with it counts. */
byte primary_stage;
byte heard;       /* the voters with such a contact */
byte kept;        /* those whose contact from the old stage still counts */
byte earlier;     /* those whose contact from before the end of COLLECT still counts */
byte open_votes;  /* the voters whose vote in the old stage may still win */
#define has_lease (old_majority(kept) || is_majority(primary_stage, heard))

#define COLLECT 0
#define INSTALL 1
#define RELEASE 2
#define DONE 3

inline adopt(n, s) { is_announced(s) && level(s) > level(stage[n]); stage[n] = s }

inline collect(n) {
  step == COLLECT && stage[n] == A && !has(open_votes, n);
  answers = answers | only(n);
#ifndef NO_COLLECT
  view = view | has(informed, n)
#endif
}

inline install(n) {
  step == INSTALL && stage[n] == A;
  answers = answers | only(n);
#if defined(ENROLMENT) && !defined(NO_INSTALL)
  informed = informed | (view << n)
#endif
}

inline start_over() { step = COLLECT; answers = 0; view = 0; earlier = 0 }

#ifdef NO_RELEASE
#define is_released true
#else
#define is_released ((primary_stage != OLD && !old_majority(kept)) || !earlier)  /* its reply, or the timeout */
#endif

#define voter(n) :: d_step { adopt(n, A) } :: d_step { adopt(n, final(A)) }

active proctype coordinator() {
  byte step, answers;
  bit view;
  d_step { announce_joint(A) }
  do
  voter(0) voter(1) voter(2) voter(3)
  :: d_step { collect(0) } :: d_step { collect(1) } :: d_step { collect(2) }
  :: d_step { step == COLLECT && old_majority(answers) -> step = INSTALL; answers = 0; earlier = kept }
  :: d_step { install(1) } :: d_step { install(2) } :: d_step { install(3) }
  :: d_step { step == INSTALL && new_majority(A, answers) -> step = RELEASE; answers = 0 }
  :: d_step {
       step == RELEASE && is_released;
       announced = announced | only(final(A)); is_epoch_used = view;
       start_over(); step = DONE
     }
  :: d_step { step != DONE -> start_over() }
  od
}

#ifdef ENROLMENT /* --- a node has a majority confirm a fact (gossip/ownership/handover.py) --------------------------- */

inline tell(n, is_heard) {
  informed = informed | only(n);
#ifndef NO_STAGE_BEFORE_PONG
  my_stage = (is_heard && stage[n] > my_stage -> stage[n] : my_stage);
#endif
  answers = answers | (is_heard << n)
}

#define told(n) :: d_step { tell(n, true) } :: d_step { tell(n, false) }
#define would_vote(s, n) ((stage[n] <= s && !has(informed, n)) << n)
#define would_elect(s) (is_announced(s) && is_majority(s, \
  would_vote(s, 0) | would_vote(s, 1) | would_vote(s, 2) | would_vote(s, 3)))

active proctype newcomer() {
  byte my_stage, answers;
  do
  told(0) told(1) told(2) told(3)
  :: d_step { is_announced(A) && my_stage == OLD -> my_stage = A }
  :: d_step { is_announced(final(A)) -> my_stage = final(A) }
  :: atomic { is_majority(my_stage, answers) -> my_stage = 0; answers = 0; break }
  od;
  do  /* at any later time, for a candidate that does not know the fact */
  :: assert(!would_elect(OLD))
  :: assert(!would_elect(A))
  :: assert(!would_elect(final(A)))
  od
}

#else /* --- candidates (gossip/elections/election.py) --------------------------------------------------------------- */

#ifdef NO_STAGE_IN_VOTES
#define is_same_stage(n) true
#else
#define is_same_stage(n) (stage[n] == my_stage)
#endif

inline vote(n) {
  is_same_stage(n) && !has(informed | heard, n);
  informed = informed | only(n); votes = votes | only(n);
#if defined(LEASE) && !defined(NO_WAIT_FOR_WINNER)
  open_votes = (my_stage == OLD -> votes : 0)
#endif
}

#ifdef LEASE
#define CANDIDATES 1
#else
#define CANDIDATES 2
#endif

active [CANDIDATES] proctype candidate() {
  byte my_stage, votes;
  if
  :: my_stage = OLD
  :: d_step { is_announced(A) -> my_stage = A }
  :: d_step { is_announced(final(A)) && !is_epoch_used -> my_stage = final(A) }
  fi;
  do
  :: d_step { vote(0) } :: d_step { vote(1) } :: d_step { vote(2) } :: d_step { vote(3) }
  :: atomic {
       is_majority(my_stage, votes);
       assert(!is_won);
       assert(!has_lease);
#ifdef FINISHES
       assert(my_stage != final(A));
#endif
       is_won = true; my_stage = 0; votes = 0; break
     }
  od
}

#endif
#ifdef LEASE /* --- the primary (gossip/health.py); a voter that has voted is cut off from it -------------- */

inline hear(n) {
  stage[n] == primary_stage && !has(informed, n);
  heard = heard | only(n); kept = kept | ((primary_stage == OLD && n < 3) << n)
}

/* A voter's contacts expire in order. Only a voter in the old stage can have renewed one in `earlier`. */
inline expire_kept(n) { kept = kept & ~only(n); earlier = earlier & kept }

#define peer(n) \
  :: d_step { hear(n) } \
  :: d_step { stage[n] == OLD -> earlier = earlier & ~only(n) } \
  :: d_step { primary_stage != OLD -> expire_kept(n) } \
  :: d_step { heard = heard & ~only(n); expire_kept(n) }

active proctype primary() {
  do
  peer(0) peer(1) peer(2) peer(3)
  :: d_step { is_announced(A) && primary_stage == OLD -> primary_stage = A }
  :: d_step { is_announced(final(A)) -> primary_stage = final(A) }
  od
}

#endif
#endif
