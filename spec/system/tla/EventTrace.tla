------------------------------- MODULE EventTrace -------------------------------
(* Checks that recorded events are a behaviour of EventRaft. Each event is one step of EventRaft, or leaves its state
   unchanged. The event's fields must agree with this state. `trace.ts` writes the module Recorded. *)
EXTENDS EventRaft, Recorded

VARIABLES
  position,  \* the number of accepted events
  reported,  \* for each server: the facts that its events have reported since its start
  ballots,   \* pre-vote requests, pre-votes and refusals, which EventRaft does not need
  sums       \* for each entry that ends a batch: the sum of the checksums of the log through this entry

Stutter == UNCHANGED vars
Leads(i) == role[i] = "leader" /\ reported[i].role = "leader"
HearsLeader(i) == reported[i].leader \notin {i, Nobody}
IsCommitted(i, entry) == entry.index <= commit[i] /\ Has(log[i], entry)
IsConfigurationAt(entries, k, c) ==
  k \in DOMAIN entries /\ <<k, entries[k]>> \in DOMAIN configurations /\ configurations[<<k, entries[k]>>] = c

(* Events name only ids. The steps of EventRaft check that the right incarnations have voted or acknowledged. *)
IsQuorumOfIds(i, ids) ==
  LET c == InForce(log[i]) IN IsQuorum({m \in c.voters \cup c.outgoing : m[1] \in ids}, c)

--------------------------------------------------------------------------------
(* The step of EventRaft for event e of server i *)

Started(i, e) ==
  /\ IF e.incarnation = incarnation[i] THEN Restart(i, e.committed.index) ELSE LoseDisk(i)
  /\ e.incarnation = incarnation'[i] /\ e.votedFor = vote'[i] /\ e.lastLog = EntryAt(log'[i], Len(log'[i]))
  /\ e.configuration = InForce(log'[i])

HardStateSaved(i, e) ==
  LET IsSaved(state) == state.term = e.persistedTerm /\ state.vote = e.votedFor IN
  SelectSeq(disk[i], IsSaved) # <<>> /\ SaveVote(i, FirstWrite(i, IsSaved))

Appended(i, e) ==
  /\ e.first = Len(log[i]) + 1
  /\ CASE e.origin = "leader" -> HearsLeader(i) /\ Copy(i, e.count)
       [] e.origin = "membership" /\ e.first = 1 -> Found(i, reported[i].configuration.voters)
       [] e.origin = "membership" /\ e.first > 1 -> Leads(i) /\ Reconfigure(i, reported[i].configuration)
       [] OTHER -> Leads(i) /\ Propose(i, e.count)
  /\ e.logId = EntryAt(log'[i], Len(log'[i]))

Truncated(i, e) ==
  /\ HearsLeader(i) /\ Has(log[i], e.after) /\ e.removed = Len(log[i]) - e.after.index
  /\ Truncate(i, e.after.index) /\ e.persisted = EntryAt(log'[i], durable'[i])

Committed(i, e) ==
  LET k == e.to.index
      holders == {j \in Server : (IF j = i THEN durable[i] ELSE reported[i].matched[j]) >= k}
  IN e.from = commit[i] /\ Has(log[i], e.to) /\ (Leads(i) => IsQuorumOfIds(i, holders)) /\ Commit(i, k)

IsJustRefusal(i, e) ==
  CASE e.reason = "staleTerm" -> IF e.preVote THEN e.forTerm <= term[i] ELSE e.forTerm < term[i]
    [] e.reason = "alreadyVoted" -> vote[i] \notin {Nobody, e.to}
    [] e.reason = "logBehind" ->
         \E r \in IF e.preVote THEN ballots.requests ELSE requests :
           r.term = e.forTerm /\ r.by = e.to /\ ~IsUpToDate(r.last, LastDurable(i))
    [] OTHER -> TRUE  \* the other reasons depend on time, or on what peers say when they connect

(* The conditions for events that are no step of EventRaft. *)
IsTrue(i, e) ==
  CASE e.type = "PreVoteStarted" -> e.forTerm = term[i] + 1 /\ e.lastLog = LastDurable(i)
    [] e.type = "PreVoteConcluded" ->
         e.by \ {i} = reported[i].votes /\ (e.granted => IsQuorumOfIds(i, e.by))
    [] e.type = "ElectionStarted" ->
         role[i] = "candidate" /\ [term |-> term[i], by |-> i, last |-> e.lastLog] \in requests
    [] e.type = "VoteGranted" ->
         /\ e.forTerm > term[i]
         /\ \E r \in ballots.requests : r.term = e.forTerm /\ r.by = e.to /\ IsUpToDate(r.last, LastDurable(i))
    [] e.type = "VoteRejected" -> IsJustRefusal(i, e)
    [] e.type = "VoteReceived" ->
         IF ~e.granted THEN <<e.preVote, e.from, i>> \in ballots.refusals
         ELSE IF e.preVote THEN <<term[i] + 1, e.from, i>> \in ballots.votes
         ELSE \E m \in VotersFor(i) : m[1] = e.from
    [] e.type = "LeaderLost" -> e.previousLeaderId = reported[i].leader
    [] e.type = "LeadershipAcquired" -> Leads(i) /\ e.noopIndex = Len(log[i]) + 1
    [] e.type = "LeadershipEstablished" -> Leads(i) /\ IsCommitted(i, [index |-> e.commitIndex, term |-> term[i]])
    [] e.type = "MembershipAppended" ->  \* precedes the LatestLog of its entry
         IF HearsLeader(i)
         THEN /\ IsConfigurationAt(leaders[term[i]].log, e.index, e.configuration)
              /\ e.index > Len(log[i]) /\ e.entryTerm = leaders[term[i]].log[e.index]
         ELSE e.index = Len(log[i]) + 1 /\ e.entryTerm = term[i]
    [] e.type = "MembershipCommitted" -> e.index <= commit[i] /\ IsConfigurationAt(log[i], e.index, e.configuration)
    [] e.type = "MembershipReverted" -> e.index = ConfigurationIndex(log[i]) /\ e.configuration = InForce(log[i])
    [] e.type = "ReplicationStarted" -> Leads(i)
    [] e.type = "ReplicationProgressed" ->
         Leads(i) /\ (e.matched > 0 => \E m \in Holders(term[i], e.matched) : m[1] = e.peer)
    [] e.type = "EntriesApplied" -> e.from = reported[i].applied + 1 /\ e.from <= e.to.index /\ IsCommitted(i, e.to)
    [] e.type = "SnapshotSaved" -> IsCommitted(i, e.last)
    [] e.type = "LogCompacted" -> IsCommitted(i, e.through)

Step(i, e) ==
  CASE e.type = "NodeStarted" -> Started(i, e)
    [] e.type = "TermAdvanced" ->
         e.from = term[i] /\ IF e.cause = "election" /\ e.term > 1 THEN Campaign(i) ELSE LearnTerm(i, e.term)
    [] e.type = "RoleChanged" ->
         /\ e.from = reported[i].role
         /\ IF e.to \in {"candidate", "leader"} THEN role[i] = e.to /\ Stutter ELSE StepDown(i)
    [] e.type = "HardStatePersisted" -> HardStateSaved(i, e)
    [] e.type = "VoteGranted" /\ ~e.preVote -> e.forTerm = term[i] /\ Vote(i, e.to)
    [] e.type = "ElectionWon" -> IsQuorumOfIds(i, reported[i].votes \cup {i}) /\ Win(i)
    [] e.type = "NewLeader" ->
         /\ HasLeader(term[i]) /\ e.leaderId = leaders[term[i]].by[1]
         /\ IF e.leaderId = i THEN Leads(i) /\ Stutter ELSE HearLeader(i)
    [] e.type = "LatestLog" -> Appended(i, e)
    [] e.type = "LogTruncated" -> Truncated(i, e)
    [] e.type = "SnapshotInstalled" ->
         Install(i, e.last.index) /\ Has(log'[i], e.last) /\ e.configuration = InForce(log'[i])
    [] e.type = "EntriesPersisted" -> Has(log[i], e.through) /\ SaveLog(i, e.through.index)
    [] e.type = "CommitAdvanced" -> Committed(i, e)
    [] OTHER -> IsTrue(i, e) = TRUE /\ Stutter  \* with `= TRUE`, TLC does not branch on each witness

--------------------------------------------------------------------------------
(* Facts that later events are compared with *)

NothingReported ==
  [role |-> "follower", leader |-> Nobody, votes |-> {}, applied |-> 0, matched |-> [j \in Server |-> 0],
   configuration |-> NoConfiguration]

ReportedAfter(r, e) ==
  CASE e.type = "NodeStarted" -> [NothingReported EXCEPT !.role = e.role, !.applied = e.applied.index]
    [] e.type \in {"TermAdvanced", "PreVoteStarted"} -> [r EXCEPT !.votes = {}]
    [] e.type = "VoteReceived" /\ e.granted -> [r EXCEPT !.votes = @ \cup {e.from}]
    [] e.type = "VoteReceived" /\ ~e.granted /\ e.preVote -> [r EXCEPT !.votes = @ \ {e.from}]
    [] e.type = "RoleChanged" -> [r EXCEPT !.role = e.to]
    [] e.type = "NewLeader" -> [r EXCEPT !.leader = e.leaderId]
    [] e.type = "LeaderLost" -> [r EXCEPT !.leader = Nobody]
    [] e.type = "MembershipAppended" -> [r EXCEPT !.configuration = e.configuration]
    [] e.type = "LatestLog" -> [r EXCEPT !.configuration = NoConfiguration]
    [] e.type = "ReplicationStarted" /\ e.peer \in Server -> [r EXCEPT !.matched[e.peer] = 0]
    [] e.type = "ReplicationProgressed" /\ e.peer \in Server -> [r EXCEPT !.matched[e.peer] = e.matched]
    [] e.type = "EntriesApplied" -> [r EXCEPT !.applied = e.to.index]
    [] e.type = "SnapshotInstalled" -> [r EXCEPT !.applied = e.last.index]
    [] OTHER -> r

BallotsAfter(i, e) ==
  CASE e.type = "PreVoteStarted" ->
         [ballots EXCEPT !.requests = @ \cup {[term |-> e.forTerm, by |-> i, last |-> e.lastLog]}]
    [] e.type = "VoteGranted" /\ e.preVote -> [ballots EXCEPT !.votes = @ \cup {<<e.forTerm, i, e.to>>}]
    [] e.type = "VoteRejected" -> [ballots EXCEPT !.refusals = @ \cup {<<e.preVote, i, e.to>>}]
    [] OTHER -> ballots

(* All servers must reach the same sum at the same entry. A batch can't be compared if the sum before it is unknown,
   which happens after a snapshot that ends within a batch. *)
SumKey(entry) == entry.term * 1000000 + entry.index
AddChecksum(i, e) ==
  LET before == SumKey(EntryAt(log[i], Len(log[i])))
      after == SumKey(e.logId)
      sum == (sums[before] + e.checksum) % 2^30
  IN IF e.type # "LatestLog" \/ before \notin DOMAIN sums THEN UNCHANGED sums
     ELSE IF e.origin = "leader" /\ after \in DOMAIN sums THEN sums[after] = sum /\ UNCHANGED sums
     ELSE sums' = (after :> sum) @@ sums

--------------------------------------------------------------------------------
TraceInit ==
  /\ Init /\ position = 0 /\ reported = [i \in Server |-> NothingReported] /\ sums = (0 :> 0)
  /\ ballots = [requests |-> {}, votes |-> {}, refusals |-> {}]

(* An event that breaks a property is refused. Only these kinds of event can break a property. *)
StaysSafe(e) ==
  /\ e.type \in {"NodeStarted", "HardStatePersisted"} => OneVote'
  /\ e.type = "ElectionWon" => ElectionSafety' /\ LeaderCompleteness'
  /\ e.type \in {"NodeStarted", "LatestLog", "SnapshotInstalled"} => LogMatching'
  /\ e.type \in {"NodeStarted", "CommitAdvanced", "SnapshotInstalled"} => StateMachineSafety'
  /\ e.type = "CommitAdvanced" /\ Leads(e.nodeId) => LeaderCompleteness'

TraceNext ==
  /\ position < Len(Events) /\ position' = position + 1
  /\ \E e \in {Events[position + 1]} :
       LET i == e.nodeId IN
       /\ Step(i, e) /\ e.term = term'[i] /\ StaysSafe(e) = TRUE /\ AddChecksum(i, e)
       /\ reported' = [reported EXCEPT ![i] = ReportedAfter(@, e)] /\ ballots' = BallotsAfter(i, e)

(* The events determine the state, so the position identifies the state. *)
Position == position
================================================================================
