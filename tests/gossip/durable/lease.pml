/* Invariant 6 of gossip/durable: a replaced primary answers no read once a successor has shown newer data
   (lease.py, keeper.py, leader.py). data.pml has the other half of reads: what the floor lets them show.

   Two successors are elected in turn, and the first may be unheard. Requests and answers take any time. A
   voter may restart, and all may be replaced. Times count down, and a lease lasts two ticks. The primary's
   margin for its slower clock is taken as used up, so all clocks tick together.

   The lease's two sources are independent: the primary takes the later end, and a successor waits for both.
   So the voters give it here, or with REPLICAS the two successors, which acknowledge until they lead. The
   first of them joins at some time.

   Each NO_... switch removes one rule or assumption. FINISHES fails if a successor can serve without a
   primary that has had a lease. */

#define LEASE 2

#define only(n) (1 << (n))
#define has(nodes, n) (((nodes) >> (n)) & 1)
#define is_majority(nodes) (((nodes) & ((nodes) - 1)) != 0)
#define max(a, b) (a > b -> a : b)
#define count_down(time) time = (time -> time - 1 : 0)

byte leased[3];  /* by voter, or by replica from when its stream last arrived */
byte accepted;   /* the voters whose copy names a successor */

bool leads = true, had_lease;
byte lease, request, granted;  /* `request`: what is left of the lease that the primary has asked for */
bool is_other_stage;           /* whether the voters have changed since that request */

byte members = 1;              /* the replicas that the primary awaits */
byte arrived, have_led;         /* the replicas that have got that request, and those that have led */

byte elections = 2, agreed, earlier_leases;
bool is_elected, is_awaited = true;
bool has_newer_data;  /* whether a client has seen data that the old primary does not show */

#ifdef NO_REFUSED_LEASE
#define may_grant(n) true
#else
#define may_grant(n) !has(accepted, n)
#endif

#ifdef NO_LEASE_AFTER_START
#define AFTER_START 0
#else
#define AFTER_START LEASE
#endif

#ifdef NO_LEASE_AFTER_CHANGE
#define AFTER_CHANGE 0
#else
#define AFTER_CHANGE LEASE
#endif

#ifdef REPLICAS

#ifdef NO_WAIT_FOR_ALL
#define is_granted (granted != 0)
#else
#define is_granted ((granted & members) == members)
#endif

active [2] proctype replica() {
  do
  :: d_step { !has(have_led, _pid) -> leased[_pid] = LEASE; arrived = arrived | only(_pid) }
  :: d_step { has(arrived & ~have_led, _pid) -> granted = granted | only(_pid) }
  :: d_step {
       !has(members, _pid) -> members = 3;
#ifndef NO_END_AT_JOIN
       lease = 0; request = 0
#endif
     }
  :: d_step { !is_elected && members == 3 -> agreed = 3 }
  :: leased[_pid] = AFTER_START
  od
}

#else

#define is_granted is_majority(granted)

active [3] proctype voter() {
  do
  :: d_step { !is_other_stage && may_grant(_pid) -> leased[_pid] = LEASE; granted = granted | only(_pid) }
  :: d_step {
       !is_elected;
       accepted = accepted | only(_pid); agreed = agreed | only(_pid);
       earlier_leases = max(earlier_leases, leased[_pid])
     }
  :: leased[_pid] = AFTER_START
  od
}

#endif

active proctype world() {
  do
  :: d_step {
       count_down(leased[0]); count_down(leased[1]); count_down(leased[2]); count_down(earlier_leases);
#ifndef NO_RUNNING_CLOCK
       count_down(lease); count_down(request)
#endif
     }
#ifndef REPLICAS
  :: d_step {  /* new voters, of which a majority inherits a chosen value */
       leased[0] = AFTER_CHANGE; leased[1] = AFTER_CHANGE; leased[2] = AFTER_CHANGE;
       accepted = (is_majority(accepted) -> 3 : 0); agreed = 0; is_other_stage = true
     }
#endif
  od
}

active proctype primary() {
  do
  :: d_step {
       request = LEASE; granted = 0; is_other_stage = false;
#ifndef NO_NEW_STREAM
       arrived = 0
#endif
     }
  :: d_step {
       is_granted;
#ifdef NO_TIME_OF_REQUEST
       request = LEASE;
#endif
       lease = max(lease, request); had_lease = had_lease || lease; granted = 0
     }
  :: d_step { is_elected -> leads = false }  /* it learns the record, and may then acknowledge */
#ifdef NO_LEASE
  :: assert(!(leads && has_newer_data))
#else
  :: assert(!(leads && lease && has_newer_data))
#endif
#ifdef FINISHES
  :: assert(!(leads && had_lease && has_newer_data))
#endif
  od
}

#ifdef NO_WAIT_TO_SHRINK
#define may_shrink true
#else
#define may_shrink !earlier_leases
#endif

#ifdef NO_WAIT_FOR_FLOOR
#define may_raise_floor true
#else
#define may_raise_floor !earlier_leases
#endif

active proctype successor() {
  do
  :: d_step {
       is_majority(agreed);
       is_elected = true; agreed = 0; elections--;
#ifdef REPLICAS
       have_led = have_led | only(elections);
#ifndef NO_WAIT_AFTER_STREAM
       earlier_leases = leased[elections];
#endif
#endif
#ifdef NO_KEPT_MEMBERS
       is_awaited = false
#endif
     }
  :: d_step { is_elected && may_shrink -> is_awaited = false }
  :: d_step { is_elected && may_raise_floor -> has_newer_data = true }
  :: d_step { is_elected && (!is_awaited || !leads) -> has_newer_data = true }  /* a confirmed write */
  :: d_step { is_elected && elections -> is_elected = false; earlier_leases = 0 }
  od
}
