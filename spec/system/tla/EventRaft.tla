------------------------------- MODULE EventRaft -------------------------------
(* Raft in steps of the size of rxraft's events. The specification has no messages. A message may arrive late, twice
   or never. So every vote request, vote and leader's log stays known for ever, and a server may act on it at any
   time. *)
EXTENDS Naturals, Sequences, FiniteSets, TLC

CONSTANTS
  Ids,    \* the ids of all servers, in ascending order
  Nobody

VARIABLES
  incarnation,      \* identifies a server's data; an empty disk has a new incarnation
  term, vote, role, \* in memory
  log,              \* the term of each entry; index and term identify an entry
  durable,          \* the log is on disk through this index
  commit,           \* the commit index
  disk,             \* the states that a crash may leave: the durable state, then the state after each write in flight
  requests,         \* vote requests: [term, by, last], where `last` is the candidate's last durable entry
  votes,            \* durable votes: <<term, member, id of the candidate>>
  leaders,          \* for each term with a leader: its id, log and commit index, and how much each member has on disk
  configurations    \* for each configuration entry <<index, term>>: two sets of members, [voters, outgoing]

shared == <<requests, votes, leaders, configurations>>
vars == <<incarnation, term, vote, role, log, durable, commit, disk, shared>>

Max(a, b) == IF a > b THEN a ELSE b
Min(a, b) == IF a < b THEN a ELSE b
Range(f) == {f[x] : x \in DOMAIN f}
Empty == [x \in {} |-> 0]
Server == Range(Ids)

(* Quorums consist of members, not of ids. A server that has lost its disk is another member with the same id. *)
Member(i) == <<i, incarnation[i]>>

Prefix(entries, k) == SubSeq(entries, 1, k)
EntryAt(entries, k) == [index |-> k, term |-> IF k = 0 THEN 0 ELSE entries[k]]
Has(entries, entry) == entry.index <= Len(entries) /\ EntryAt(entries, entry.index) = entry
LastDurable(i) == EntryAt(log[i], durable[i])
IsUpToDate(a, b) == a.term > b.term \/ (a.term = b.term /\ a.index >= b.index)
HasLeader(t) == t \in DOMAIN leaders

(* The last index up to k at which two logs have the same term. *)
RECURSIVE LastCommon(_, _, _)
LastCommon(a, b, k) == IF k = 0 THEN 0 ELSE IF a[k] = b[k] THEN k ELSE LastCommon(a, b, k - 1)

(* Thesis 4.1: the last configuration in a log is in force, even if it is not committed. *)
NoConfiguration == [voters |-> {}, outgoing |-> {}]
ConfigurationsIn(entries) == {c \in DOMAIN configurations : c[1] <= Len(entries) /\ entries[c[1]] = c[2]}
ConfigurationIndex(entries) ==
  LET all == {c[1] : c \in ConfigurationsIn(entries)} \cup {0} IN CHOOSE k \in all : \A other \in all : other <= k
InForce(entries) ==
  LET k == ConfigurationIndex(entries) IN IF k = 0 THEN NoConfiguration ELSE configurations[<<k, entries[k]>>]

IsMajority(members, voters) == 2 * Cardinality(members \cap voters) > Cardinality(voters)
IsQuorum(members, c) == IsMajority(members, c.voters) /\ (c.outgoing # {} => IsMajority(members, c.outgoing))
VotersFor(i) == {v[2] : v \in {v \in votes : v[1] = term[i] /\ v[3] = i}}
HasCampaigned(i, t) == \E v \in votes : v[1] = t /\ v[2][1] = i /\ v[3] = i
Holders(t, k) == {m \in DOMAIN leaders[t].held : leaders[t].held[m] >= k}

(* The snapshots through index k that exist in term t. A snapshot stands for the committed entries that it covers. *)
Snapshots(k, t) == {Prefix(leaders[u].log, k) : u \in {u \in DOMAIN leaders : u <= t /\ k <= leaders[u].commit}}

State(t, v, entries) == [term |-> t, vote |-> v, log |-> entries]
Write(i, t, v, entries) == disk' = [disk EXCEPT ![i] = Append(@, State(t, v, entries))]
PublishVote(i, state) ==
  votes' = IF state.vote = Nobody THEN votes ELSE votes \cup {<<state.term, Member(i), state.vote>>}

(* Once its term is durable, a server acknowledges the durable entries that it shares with its leader. *)
Acknowledge(i) ==
  LET t == term[i]
      k == LastCommon(log'[i], leaders[t].log, Min(durable'[i], Len(leaders[t].log)))
  IN leaders' = IF HasLeader(t) /\ disk'[i][1].term = t /\ Member(i) \notin Holders(t, k)
                THEN [leaders EXCEPT ![t].held = (Member(i) :> k) @@ @]
                ELSE leaders

--------------------------------------------------------------------------------
(* Starts and founding *)

Init ==
  /\ incarnation = [i \in Server |-> 1]
  /\ term = [i \in Server |-> 0] /\ vote = [i \in Server |-> Nobody] /\ role = [i \in Server |-> "follower"]
  /\ log = [i \in Server |-> <<>>] /\ durable = [i \in Server |-> 0] /\ commit = [i \in Server |-> 0]
  /\ disk = [i \in Server |-> <<State(0, Nobody, <<>>)>>]
  /\ requests = {} /\ votes = {} /\ leaders = Empty /\ configurations = Empty

Enter(i, t, v, r) ==
  term' = [term EXCEPT ![i] = t] /\ vote' = [vote EXCEPT ![i] = v] /\ role' = [role EXCEPT ![i] = r]

StartWith(i, state, k) ==
  /\ Enter(i, state.term, state.vote, "follower")
  /\ log' = [log EXCEPT ![i] = state.log] /\ durable' = [durable EXCEPT ![i] = Len(state.log)]
  /\ commit' = [commit EXCEPT ![i] = k] /\ disk' = [disk EXCEPT ![i] = <<state>>]
  /\ PublishVote(i, state)
  /\ UNCHANGED <<requests, leaders, configurations>>

(* A server restarts with a snapshot through k. The snapshot replaces a log that lacks the snapshot's last entry. *)
Restart(i, k) ==
  /\ \E state \in Range(disk[i]), snapshot \in IF k = 0 THEN {<<>>} ELSE Snapshots(k, term[i]) :
       StartWith(i, IF Has(state.log, EntryAt(snapshot, k)) THEN state ELSE [state EXCEPT !.log = snapshot], k)
  /\ UNCHANGED incarnation

LoseDisk(i) == StartWith(i, State(0, Nobody, <<>>), 0) /\ incarnation' = [incarnation EXCEPT ![i] = @ + 1]

(* The founder with the lowest id writes the first entry, if no server has data. Term 1 has no leader. *)
Found(i, founders) ==
  /\ term[i] = 1 /\ Member(i) \in founders
  /\ \A a, b \in DOMAIN Ids : Ids[a] = i /\ b < a => \A m \in founders : m[1] # Ids[b]
  /\ DOMAIN leaders = {} /\ \A j \in Server : log[j] = <<>>
  /\ log' = [log EXCEPT ![i] = <<1>>] /\ Write(i, 1, vote[i], <<1>>)
  /\ configurations' = (<<1, 1>> :> [voters |-> founders, outgoing |-> {}])
  /\ UNCHANGED <<incarnation, term, vote, role, durable, commit, requests, votes, leaders>>

--------------------------------------------------------------------------------
(* Elections (5.2, 5.4.1) *)

(* A server may campaign if its log lists its incarnation as a voter. A leader must step down first. *)
Campaign(i) ==
  /\ role[i] # "leader" /\ Member(i) \in UNION {configurations[c].voters : c \in ConfigurationsIn(log[i])}
  /\ Enter(i, term[i] + 1, i, "candidate") /\ Write(i, term[i] + 1, i, log[i])
  /\ requests' = requests \cup {[term |-> term[i] + 1, by |-> i, last |-> LastDurable(i)]}
  /\ UNCHANGED <<incarnation, log, durable, commit, votes, leaders, configurations>>

(* A term after the founding spreads only once it is on the disk of a candidate. *)
LearnTerm(i, t) ==
  /\ t > term[i] /\ t \in {1} \cup {v[1] : v \in votes}
  /\ Enter(i, t, Nobody, "follower") /\ Write(i, t, Nobody, log[i])
  /\ UNCHANGED <<incarnation, log, durable, commit, shared>>

StepDown(i) ==
  /\ role' = [role EXCEPT ![i] = "follower"]
  /\ UNCHANGED <<incarnation, term, vote, log, durable, commit, disk, shared>>

Vote(i, c) ==
  /\ role[i] = "follower" /\ vote[i] \in {Nobody, c} /\ c # i /\ HasCampaigned(c, term[i])
  /\ \E r \in requests : r.term = term[i] /\ r.by = c /\ IsUpToDate(r.last, LastDurable(i))
  /\ vote' = [vote EXCEPT ![i] = c]
  /\ IF vote[i] = c THEN UNCHANGED disk ELSE Write(i, term[i], c, log[i])
  /\ UNCHANGED <<incarnation, term, role, log, durable, commit, shared>>

Win(i) ==
  /\ role[i] = "candidate" /\ Member(i) \in VotersFor(i) /\ IsQuorum(VotersFor(i), InForce(log[i]))
  /\ role' = [role EXCEPT ![i] = "leader"]
  /\ leaders' = leaders @@
       (term[i] :> [by |-> Member(i), log |-> log[i], commit |-> commit[i], held |-> Member(i) :> durable[i]])
  /\ UNCHANGED <<incarnation, term, vote, log, durable, commit, disk, requests, votes, configurations>>

--------------------------------------------------------------------------------
(* Disks. Writes become durable in order. *)

FirstWrite(i, Test(_)) == CHOOSE w \in DOMAIN disk[i] : Test(disk[i][w]) /\ \A v \in 1 .. w - 1 : ~Test(disk[i][v])
Complete(i, w) == disk' = [disk EXCEPT ![i] = SubSeq(@, w, Len(@))]

(* Term and vote of write w are durable. Only now may other servers learn of the vote. *)
SaveVote(i, w) ==
  /\ UNCHANGED <<incarnation, term, vote, role, log, durable, commit, requests, configurations>>
  /\ Complete(i, w) /\ PublishVote(i, disk[i][w]) /\ Acknowledge(i)

SaveLog(i, k) ==
  /\ k > durable[i] /\ k <= Len(log[i])
  /\ UNCHANGED <<incarnation, term, vote, role, log, commit, requests, votes, configurations>>
  /\ durable' = [durable EXCEPT ![i] = k]
  /\ Complete(i, FirstWrite(i, LAMBDA state : Has(state.log, EntryAt(log[i], k))))
  /\ Acknowledge(i)

--------------------------------------------------------------------------------
(* Replication (5.3) *)

AppendOwn(i, n) ==
  LET longer == log[i] \o [k \in 1 .. n |-> term[i]] IN
  /\ role[i] = "leader" /\ n > 0
  /\ log' = [log EXCEPT ![i] = longer] /\ leaders' = [leaders EXCEPT ![term[i]].log = longer]
  /\ Write(i, term[i], vote[i], longer)
  /\ UNCHANGED <<incarnation, term, vote, role, durable, commit, requests, votes>>

Propose(i, n) == AppendOwn(i, n) /\ UNCHANGED configurations

(* Section 6: voters change only through a joint configuration. A new incarnation of a voter is such a change, too. *)
MayFollow(now, next) ==
  IF next.outgoing = {} THEN next.voters = now.voters ELSE now.outgoing = {} /\ next.outgoing = now.voters

(* A leader appends a configuration once the previous one and an entry of its own term are committed. *)
Reconfigure(i, next) ==
  /\ ConfigurationIndex(log[i]) <= commit[i] /\ EntryAt(log[i], commit[i]).term = term[i]
  /\ next.voters # {} /\ MayFollow(InForce(log[i]), next)
  /\ AppendOwn(i, 1) /\ configurations' = configurations @@ (<<Len(log[i]) + 1, term[i]>> :> next)

Follows(i) == role[i] = "follower" /\ HasLeader(term[i]) /\ leaders[term[i]].by[1] # i

HearLeader(i) ==
  /\ Follows(i)
  /\ UNCHANGED <<incarnation, term, vote, role, log, durable, commit, disk, requests, votes, configurations>>
  /\ Acknowledge(i)

(* A follower appends the next n entries of its leader, if the leader has the follower's last entry. *)
Copy(i, n) ==
  LET theirs == leaders[term[i]].log
      last == Len(log[i])
      longer == log[i] \o SubSeq(theirs, last + 1, last + n)
  IN /\ Follows(i) /\ n > 0 /\ last + n <= Len(theirs) /\ Has(theirs, EntryAt(log[i], last))
     /\ log' = [log EXCEPT ![i] = longer] /\ Write(i, term[i], vote[i], longer)
     /\ UNCHANGED <<incarnation, term, vote, role, durable, commit, shared>>

(* A follower removes the entries after k, if entry k + 1 is the first that conflicts with the leader's log. *)
Truncate(i, k) ==
  LET theirs == leaders[term[i]].log IN
  /\ Follows(i) /\ k >= commit[i] /\ k < Min(Len(log[i]), Len(theirs))
  /\ Has(theirs, EntryAt(log[i], k)) /\ log[i][k + 1] # theirs[k + 1]
  /\ log' = [log EXCEPT ![i] = Prefix(@, k)] /\ durable' = [durable EXCEPT ![i] = Min(@, k)]
  /\ Write(i, term[i], vote[i], Prefix(log[i], k))
  /\ UNCHANGED <<incarnation, term, vote, role, commit, shared>>

(* Section 7: a snapshot through k replaces a log that lacks the snapshot's last entry. *)
Install(i, k) ==
  /\ role[i] # "leader" /\ k > commit[i]
  /\ \E snapshot \in Snapshots(k, term[i]) :
       /\ ~Has(log[i], EntryAt(snapshot, k))
       /\ log' = [log EXCEPT ![i] = snapshot]
       /\ disk' = [disk EXCEPT ![i] = [w \in DOMAIN @ |-> [@[w] EXCEPT !.log = snapshot]]]
  /\ durable' = [durable EXCEPT ![i] = k] /\ commit' = [commit EXCEPT ![i] = k] /\ Acknowledge(i)
  /\ UNCHANGED <<incarnation, term, vote, role, requests, votes, configurations>>

(* 5.4.2: a leader commits an entry of its own term that a quorum has on disk. Other servers learn of the commit. *)
Commit(i, k) ==
  /\ k > commit[i] /\ k <= Len(log[i])
  /\ IF role[i] = "leader"
     THEN /\ log[i][k] = term[i] /\ IsQuorum(Holders(term[i], k), InForce(log[i]))
          /\ leaders' = [leaders EXCEPT ![term[i]].commit = k]
     ELSE Prefix(log[i], k) \in Snapshots(k, term[i]) /\ UNCHANGED leaders
  /\ commit' = [commit EXCEPT ![i] = k]
  /\ UNCHANGED <<incarnation, term, vote, role, log, durable, disk, requests, votes, configurations>>

--------------------------------------------------------------------------------
(* The properties of figure 3 *)

Agree(a, b, k) == k <= Min(Len(a), Len(b)) /\ Prefix(a, k) = Prefix(b, k)

OneVote == Cardinality({<<v[1], v[2]>> : v \in votes}) = Cardinality(votes)
ElectionSafety == \A i \in Server : role[i] = "leader" => leaders[term[i]].by = Member(i)
LogMatching == \A a, b \in Range(log) : Agree(a, b, LastCommon(a, b, Min(Len(a), Len(b))))
LeaderCompleteness == \A t, u \in DOMAIN leaders : t < u => Agree(leaders[t].log, leaders[u].log, leaders[t].commit)
StateMachineSafety == \A i, j \in Server : Agree(log[i], log[j], Min(commit[i], commit[j]))
================================================================================
