----------------------------- MODULE EventRaftCheck -----------------------------
(* Explores all behaviours of EventRaft with three servers, few terms and short logs. `model.ts` sets the limits. *)
EXTENDS EventRaft

CONSTANTS From, MaxTerm, MaxLog, MaxChanges, MaxLostDisks

ThreeIds == <<"a", "b", "c">>
Each(a, b, c) == [a |-> a, b |-> b, c |-> c]
Votes(t, voters, candidate) == {<<t, <<i, 1>>, candidate>> : i \in voters}
Leader(i, entries, k, held) ==
  [by |-> <<i, 1>>, log |-> entries, commit |-> k, held |-> [m \in Server \X {1} |-> held[m[1]]]]

(* Every write is durable, and the three founders are the voters. *)
Settled ==
  /\ incarnation = Each(1, 1, 1)
  /\ durable = [i \in Server |-> Len(log[i])] /\ disk = [i \in Server |-> <<State(term[i], vote[i], log[i])>>]
  /\ configurations = (<<1, 1>> :> [voters |-> Server \X {1}, outgoing |-> {}])

LedByA == role = Each("leader", "follower", "follower") /\ requests = {} /\ Settled

(* Server a has committed an entry that c lacks. *)
OneCommit ==
  /\ log = Each(<<1, 2>>, <<1, 2>>, <<1>>) /\ commit = Each(2, 0, 0)
  /\ leaders = (2 :> Leader("a", <<1, 2>>, 2, Each(2, 2, 1)))

AfterCommit ==
  /\ term = Each(2, 2, 2) /\ vote = Each("a", "a", Nobody) /\ votes = Votes(2, {"a", "b"}, "a")
  /\ OneCommit /\ LedByA

(* Server a still leads, while b campaigns for the next term. *)
DuringElection ==
  /\ term = Each(2, 3, 2) /\ vote = Each("a", "b", Nobody) /\ role = Each("leader", "candidate", "follower")
  /\ votes = Votes(2, {"a", "b"}, "a") \cup Votes(3, {"b"}, "b")
  /\ requests = {[term |-> 3, by |-> "b", last |-> [index |-> 2, term |-> 2]]}
  /\ OneCommit /\ Settled

(* Server a leads again and has sent its old entry to b. Server c has an entry of a later term. *)
Figure8 ==
  /\ term = Each(4, 4, 4) /\ vote = Each("a", "a", Nobody)
  /\ votes = Votes(2, {"a", "b"}, "a") \cup Votes(3, {"b", "c"}, "c") \cup Votes(4, {"a", "b"}, "a")
  /\ log = Each(<<1, 2>>, <<1, 2>>, <<1, 3>>) /\ commit = Each(0, 0, 0)
  /\ leaders = (2 :> Leader("a", <<1, 2>>, 0, Each(2, 0, 0)) @@ 3 :> Leader("c", <<1, 3>>, 0, Each(0, 0, 2))
                @@ 4 :> Leader("a", <<1, 2>>, 0, Each(2, 2, 1)))
  /\ LedByA

(* A search from empty disks does not get far. From the other states, a wrong rule does harm within a few steps. *)
Start ==
  CASE From = "empty" -> Init
    [] From = "commit" -> AfterCommit
    [] From = "election" -> DuringElection
    [] From = "figure 8" -> Figure8

Members == {Member(i) : i \in Server}
NextConfigurations(i) ==
  LET now == InForce(log[i]) IN [voters : SUBSET Members \cup {now.voters}, outgoing : {{}, now.voters}] \ {now}

Total(Count(_)) == Count("a") + Count("b") + Count("c")

StepThatWrites(i) ==
  \/ Found(i, Members) \/ Copy(i, 1)
  \/ term[i] < MaxTerm /\ Campaign(i)
  \/ \E t \in 1 .. MaxTerm : LearnTerm(i, t)
  \/ \E c \in Server : Vote(i, c)
  \/ \E k \in DOMAIN log[i] : Truncate(i, k)
  \/ /\ role[i] = "leader" /\ Len(log[i]) < MaxLog
     /\ \/ Propose(i, 1)
        \/ Cardinality(DOMAIN configurations) <= MaxChanges /\ \E next \in NextConfigurations(i) : Reconfigure(i, next)

(* At most one write is in flight in the whole cluster. *)
Next == \E i \in Server :
  \/ Total(LAMBDA j : Len(disk[j]) - 1) = 0 /\ StepThatWrites(i)
  \/ Total(LAMBDA j : incarnation[j] - 1) < MaxLostDisks /\ LoseDisk(i)
  \/ \E k \in {0, commit[i]} : Restart(i, k)
  \/ role[i] # "follower" /\ StepDown(i)
  \/ Win(i) \/ HearLeader(i)
  \/ \E w \in 2 .. Len(disk[i]) : SaveVote(i, w)
  \/ \E k \in 1 .. MaxLog : SaveLog(i, k) \/ Install(i, k) \/ Commit(i, k)
================================================================================
