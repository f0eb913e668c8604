/* Invariants 2 to 5 of gossip/durable: every intact node has every confirmed write, and a winner also has all
   that readers have seen (leader.py, candidate.py, eligibility.py, shard.py).

   The record is one variable, as register.pml allows. A round changes it when it derives its value, and the
   proposer learns of that later or never: such is a failed round that takes effect. One that does not only
   makes the leader wait for more nodes. Other nodes learn of a record as late as they can.

   A node's data is a set of writes, and its offset is their number. Replicas lag at will. A restart loses
   what was not synced. It may also cut the files, which the node notices (SHORT) or not (DAMAGED).
   Acknowledgements outlive the process that sent them.

   The minimum is one, anybody may stand at any time, and nobody gives way by rank: the code only refuses
   more. A candidate gets all reports in one step, and a full sync is one step too.

   Each run has one of the bounds below. Each NO_... switch removes one rule or assumption. FINISHES fails if
   a successor can confirm a write. */

#if defined(MEMBERS)
#define NODES 3
byte writes = 1, elections = 2, changes = 2, restarts = 0;
#elif defined(RESTARTS)
#define NODES 3
byte writes = 1, elections = 1, changes = 0, restarts = 2;
#elif defined(REJOIN)
#define NODES 2
byte writes = 1, elections = 2, changes = 2, restarts = 2;
#elif defined(POSITIONS)
#define NODES 2
byte writes = 2, elections = 2, changes = 0, restarts = 2;
#elif defined(STREAMS)
#define NODES 3
byte writes = 2, elections = 1, changes = 0, restarts = 1;
#elif defined(FLOOR)
#define NODES 2
byte writes = 2, elections = 2, changes = 1, restarts = 1;
#endif

#if NODES == 3
#define ALL 7
#else
#define ALL 3
#endif
#define NOBODY 3
#define only(n) (1 << (n))
#define has(nodes, n) (((nodes) >> (n)) & 1)
#define add(nodes, n) nodes = nodes | only(n)
#define remove(nodes, n) nodes = nodes & ~only(n)
#define includes(a, b) (((b) & ~(a)) == 0)

/* For sets of at most two writes. */
#define length(set) (((set) + 1) / 2)
#define prefix(set, count) ((count) == 0 -> 0 : ((count) == 1 && set == 3 -> 1 : set))
#define offset(n) length(data[n])
#define at(e, count) (4 * (e) + (count))

/* The record. A stream is named by its epoch. */
byte epoch = 1, primary, in_sync = ALL, floor_position;
byte intact = ALL;  /* recorded under their present copy ids */
byte started = only(1), start_offset[6];

/* The nodes. */
byte known[3] = 1, stream[3] = 1, data[3], position[3] = at(1, 0);
byte saved_data[3], saved_position[3] = at(1, 0), whole = ALL;
byte elected[3];            /* the epoch that its round may have won */
byte leads[3] = {1, 0, 0};  /* the epoch that it acts in */
byte awaited[3] = {ALL, 0, 0};
byte acknowledged[9];
byte joiner = NOBODY, join_offset;  /* of the recorded leader */
#define ack(l, n) acknowledged[3 * (l) + (n)]

/* What no node knows. */
byte next_write = 1, confirmed, shown;
byte cut, damaged;  /* the nodes that have lost synced data and not recovered */

hidden byte i, reach;

#define is_current(l) (leads[l] == epoch)
#ifdef NO_LEADER_CHECK
#define may_change(l) (changes && has(started, leads[l]))
#else
#define may_change(l) (changes && has(started, leads[l]) && is_current(l))
#endif

inline end_join() { joiner = NOBODY; join_offset = 0 }

inline resign(n) { leads[n] = 0; awaited[n] = 0; ack(n, 0) = 0; ack(n, 1) = 0; ack(n, 2) = 0 }

inline learn(n, e) {
  if
  :: known[n] < e -> known[n] = e; resign(n); elected[n] = (elected[n] < e -> 0 : elected[n])
  :: else
  fi
}

#define is_in_epoch(n) (has(started, stream[n]) && offset(n) >= start_offset[stream[n]])

inline advance(n) { position[n] = (is_in_epoch(n) -> at(stream[n], offset(n)) : position[n]) }

inline save(n) {
  saved_data[n] = data[n]; saved_position[n] = position[n];
#ifdef NO_INTACT_BEFORE_WHOLE
  add(whole, n);
#endif
  if
  :: has(intact, n) -> add(whole, n); remove(cut, n); remove(damaged, n)
  :: else
  fi
}

/* --- the leader ----------------------------------------------------------------------------------------- */

/* Follows each step that can allow it, since an earlier confirmation demands more. */
inline confirm(l) {
  reach = (has(started, leads[l]) -> offset(l) : 0);
  for (i : 0 .. NODES - 1) {
    reach = (i != l && has(awaited[l], i) && ack(l, i) < reach -> ack(l, i) : reach)
  }
#ifdef NO_WAIT_FOR_ALL
  reach = (ack(l, 1) > reach -> ack(l, 1) : reach);
#endif
  if
  :: reach -> confirmed = confirmed | prefix(data[l], reach); save(l)
  :: else
  fi;
#ifdef FINISHES
  assert(!reach || leads[l] == 1)
#endif
}

inline execute(l) {
  leads[l] && writes;
  writes--; data[l] = data[l] | next_write; next_write++; advance(l);
#ifdef NO_HELD_READS
  shown = shown | data[l];
#endif
  confirm(l)
}

inline start_stream(l) {
  is_current(l) && !has(started, epoch);
  add(started, epoch); start_offset[epoch] = offset(l); advance(l); confirm(l)
}

inline begin_join(l, n) {
  may_change(l) && joiner == NOBODY && !has(intact, n);
  joiner = n; join_offset = offset(l);
#ifndef NO_WAIT_FOR_LEARNER
  add(awaited[l], n)
#endif
}

#if defined(NO_CATCH_UP)
#define has_joined(l, n) true
#elif defined(NO_ACKNOWLEDGED_JOIN)
#define has_joined(l, n) (position[n] >= at(epoch, join_offset))
#else
#define has_joined(l, n) (position[n] >= at(epoch, join_offset) && ack(l, n) >= join_offset)
#endif

inline grow(l, n) {
  may_change(l) && joiner == n && has_joined(l, n);
  changes--; add(in_sync, n); add(intact, n); end_join();
#ifdef NO_WAIT_FOR_PROPOSAL
  remove(awaited[l], n)
#else
  add(awaited[l], n)
#endif
}

inline shrink(l, n) {
  may_change(l) && has(in_sync, n);
  changes--; remove(in_sync, n); remove(intact, n)
}

/* A round succeeds, and the leader gives up any join. Its result may come after an election, which is like
   an earlier result and later writes. */
inline settle(l) {
#ifdef NO_LEADER_CHECK
  leads[l];
#else
  is_current(l);
#endif
  end_join(); awaited[l] = in_sync; confirm(l)
}

inline raise_floor(l) {
  is_current(l) && has(started, epoch) && !includes(confirmed, data[l]);
  floor_position = position[l]; shown = shown | data[l]
}

/* --- replication ---------------------------------------------------------------------------------------- */

#ifdef NO_STREAM_CHECK
#define may_follow(l, n) (has(started, leads[l]) && !leads[n])
#else
#define may_follow(l, n) (has(started, leads[l]) && known[n] <= leads[l])
#endif

inline connect(l, n, is_full) {
  may_follow(l, n) && stream[n] != leads[l] && (is_full || data[n] == prefix(data[l], offset(n)));
  learn(n, leads[l]); stream[n] = leads[l]; ack(l, n) = 0;
  data[n] = (is_full -> data[l] : data[n]); advance(n)
}

#define is_linked(l, n) (may_follow(l, n) && stream[n] == leads[l])

inline receive(l, n) {
  is_linked(l, n) && offset(n) < offset(l);
  data[n] = prefix(data[l], offset(n) + 1); advance(n)
}

inline acknowledge(l, n) {
#ifdef NO_EPOCH_BEFORE_ACK
  is_linked(l, n);
#else
  is_linked(l, n) && is_in_epoch(n);
#endif
  save(n); ack(l, n) = offset(n); confirm(l)
}

/* --- restarts ------------------------------------------------------------------------------------------- */

#define KEPT 0
#define SHORT 1
#define DAMAGED 2

#ifdef NO_KEPT_FLOOR
#define may_lose(set) true
#else
#define may_lose(set) (((set) & shown & ~confirmed) == 0)
#endif

/* The files keep `count` writes. If that is before their epoch's start, they state the first epoch. */
inline restart(n, files, count) {
  restarts && (files == KEPT || count < length(saved_data[n])) &&
    may_lose(data[n] & ~prefix(saved_data[n], count));
  restarts--; resign(n); elected[n] = 0; stream[n] = 0;
#ifndef NO_NEW_COPY_ID
  remove(intact, n);
#endif
  if
  :: files != KEPT ->
     i = saved_position[n] / 4;
     saved_position[n] = (count >= start_offset[i] -> at(i, count) : at(1, 0));
     saved_data[n] = prefix(saved_data[n], count); add(cut, n);
     if
     :: files == SHORT -> remove(whole, n)
     :: else -> add(damaged, n)
     fi
  :: else
  fi;
  data[n] = saved_data[n]; position[n] = saved_position[n];
  if
  :: n == joiner || n == primary -> end_join()
  :: else
  fi
}

/* --- elections; `heard` are the nodes that report, with the candidate ----------------------------------- */

#define covers(n, m) ((position[m] <= position[n]) << m)
#define covered(n, heard) ((covers(n, 0) | covers(n, 1) | covers(n, 2)) & (heard))

#ifdef NO_BEST_FILES
#define has_best_files(n, heard) (covered(n, heard) & whole)
#else
#define has_best_files(n, heard) (covered(n, heard) == (heard) && ((heard) & whole))
#endif

#ifdef NO_PROOF
#define is_proven(n, heard) true
#else
#define is_proven(n, heard) \
  ((covered(n, heard) & intact) || covered(n, heard) == in_sync || has_best_files(n, heard))
#endif

#ifdef NO_FLOOR
#define reaches_floor(n, heard) true
#else
#define reaches_floor(n, heard) (position[n] >= floor_position || covered(n, heard) == in_sync)
#endif

#ifdef NO_CLOSING
#define must_close(n) false
#else
#define must_close(n) (has(started, epoch) && primary != n && !has(intact, n))
#endif

#ifdef NO_MEMBERSHIP
#define members ALL
#else
#define members in_sync
#endif

/* The assumption: an in-sync node has kept its data, and one such reports if damage has gone unnoticed. */
#ifdef NO_KEPT_FILES
#define has_survivor(heard) true
#else
#define has_survivor(heard) ((((heard) & damaged) -> (heard) : in_sync) & ~cut)
#endif

inline stand(n, heard) {
  elections && !is_current(n) && includes(members, heard) && has_survivor(heard) &&
    is_proven(n, heard) && reaches_floor(n, heard);
  for (i : 0 .. NODES - 1) {
    if
    :: has(heard, i) -> learn(i, epoch)
    :: else
    fi
  }
  if
  :: must_close(n)
  :: else ->
     elections--; primary = n; elected[n] = epoch + 1; add(in_sync, n); add(intact, n);
     floor_position = (position[n] < floor_position -> position[n] : floor_position)
  fi;
  epoch++; end_join()
}

/* A winner that has been replaced meanwhile cannot start its stream, and so does nothing. */
inline win(n) {
  elected[n] == epoch;
  learn(n, epoch); elected[n] = 0; leads[n] = epoch; awaited[n] = in_sync; stream[n] = epoch;
#ifdef NO_NEW_STREAM
  for (i : 0 .. NODES - 1) { stream[i] = (stream[i] == epoch - 1 && !leads[i] -> epoch : stream[i]) }
  skip
#endif
}

#define is_complete(n) (!has(intact, n) || includes(data[n], confirmed | (n == primary -> shown : 0)))

active [NODES] proctype node() {
  do
  :: d_step { execute(_pid) } :: d_step { start_stream(_pid) } :: d_step { settle(_pid) }
#ifdef FLOOR
  :: d_step { raise_floor(_pid) }
#endif
  :: d_step { restart(_pid, KEPT, 2) }
  :: d_step { restart(_pid, SHORT, 0) } :: d_step { restart(_pid, DAMAGED, 0) }
  :: d_step { restart(_pid, SHORT, 1) } :: d_step { restart(_pid, DAMAGED, 1) }
  :: d_step { stand(_pid, only(_pid)) } :: d_step { stand(_pid, ALL) } :: d_step { win(_pid) }
  :: d_step { !is_complete(_pid) -> assert(false) }
  od
}

#define FROM (_pid % NODES)
#define TO ((_pid + _pid / NODES) % NODES)

active [NODES * (NODES - 1)] proctype pair() {
  do
  :: d_step { connect(FROM, TO, false) } :: d_step { connect(FROM, TO, true) }
  :: d_step { receive(FROM, TO) } :: d_step { acknowledge(FROM, TO) }
  :: d_step { begin_join(FROM, TO) } :: d_step { grow(FROM, TO) } :: d_step { shrink(FROM, TO) }
  :: d_step { stand(FROM, (only(FROM) | only(TO))) }
  od
}
