groups:
  - name: rxraft
    rules:
      # The members decide what is a problem. These two rules cover every code that has no alert of its own below.
      - alert: RxraftCriticalProblem
        expr: >-
          rxraft_problems{severity="critical",
          code!~"noLeader|nodeFailed|outdated|statesDiffer|replayChanged|diskFull|pipeOverflow"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} has the problem {{ $labels.code }}"
          description: "`rxraft status` explains it, and gives the next step."
      - alert: RxraftProblem
        expr: >-
          max by (job, code) (rxraft_problems{severity="warning",
          code!~"leaderUnknown|noCluster|unfit|pausedLeader|memberUnreachable|statesUnchecked|certificateExpiring",
          code!~"portExposed|quotaNearLimit|slotOverdue|tableNearLimit|pipeBehind|pipeWaits"}
          unless (rxraft_problems{code="diskLow"} and on (job, node_id) rxraft_disk_margin_bytes)) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.code }}"
          description: "`rxraft status` explains it, and gives the next step."
      # Unlike `up == 0`, this also fires if the targets have vanished. It ends a day after the last member was seen.
      - alert: RxraftClusterDown
        expr: count by (job) (count_over_time(rxraft_running[1d])) unless count by (job) (rxraft_running)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No member of {{ $labels.job }} reports its metrics"
          description: All members are down, or Prometheus can't reach them.
      # All members that report have `applyStalled`, or a `callsFailing` that is not partial.
      - alert: RxraftCallsStopped
        expr: count by (job) (rxraft_calls_stopped == 1) >= count by (job) (rxraft_running == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Calls fail on all running members of {{ $labels.job }}"
          description: "`rxraft status` names the cause, and gives the next step."
      # The subquery follows a member whose address changes with each start.
      - alert: RxraftCrashLoop
        expr: min by (job) (changes((max by (job, node_id) (rxraft_run_id))[20m:15s])) >= 4
        labels: { severity: critical }
        annotations:
          summary: "All members of {{ $labels.job }} keep restarting"
          description: Each has restarted at least four times within 20 minutes. Read the last error in their logs.
      # A member whose application hangs can't serve its metrics, although the other members may still reach its node.
      - alert: RxraftMemberNotScraped
        expr: up == 0 and on (job) rxraft_running
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus can't scrape {{ $labels.instance }}"
          description: Restart it if it is down or hangs. Otherwise check its HTTP address and the token.
      - alert: RxraftNoLeader
        expr: max without (code, severity) (rxraft_problems{code=~"noLeader|leaderUnknown|noCluster"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} knows no leader, so it can't write"
          description: Check that a majority of the voters runs, and that this node reaches them.
      - alert: RxraftNodeNotWorking
        expr: rxraft_running == 0 or max without (code, severity) (rxraft_problems{code="outdated"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} has stopped, or needs a newer version"
          description: Read the last error in its log, then restart or upgrade the node.
      - alert: RxraftNodeUnfit
        expr: rxraft_unfit == 1 and rxraft_running == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} is unfit to lead and to serve"
          description: "`rxraft status` and the node's /readyz say why."
      - alert: RxraftStatesDiffer
        expr: max by (job) (rxraft_problems{code=~"statesDiffer|replayChanged"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "The members of {{ $labels.job }} have different states"
          description: "`rxraft status` gives the next step. They run different code, or code that is not deterministic."
      - alert: RxraftStatesUnchecked
        expr: max by (job) (rxraft_problems{code="statesUnchecked"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "The comparison of the states in {{ $labels.job }} keeps failing"
          description: "`rxraft status` names the members that are left out, and says why."
      - alert: RxraftPeerUnreachable
        expr: rxraft_peer_unreachable == 1
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} can't reach {{ $labels.peer }}"
          description: Restart or replace the peer before another node fails.
      # The restart of a leader causes an election, and resets its counter. Two restarts of each member don't count.
      - alert: RxraftFrequentElections
        expr: >-
          round(sum by (job) (increase(rxraft_elections_won_total[15m])
          - clamp_max(resets(rxraft_elections_won_total[15m]), 2))) > 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} keeps changing its leader"
          description: Look for slow disks, a lossy network or paused processes.
      - alert: RxraftPeerBehind
        expr: rxraft_peer_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} lacks {{ $value }} entries"
          description: Check the disk and the network of this peer.
      - alert: RxraftSlowDisk
        expr: histogram_quantile(0.99, rate(rxraft_storage_write_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} needs more than 250 ms for some writes"
          description: Give the node a faster disk, or a disk of its own.
      - alert: RxraftProposalsFail
        expr: rate(rxraft_proposals_rejected_total[2m]) + rate(rxraft_proposals_dropped_total[2m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Proposals keep failing on {{ $labels.node_id }}"
          description: The events ProposalRejected and ProposalsDropped have the reasons.
      - alert: RxraftCertificateExpires
        expr: max without (code, severity) (rxraft_problems{code="certificateExpiring"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.node_id }} expires soon"
          description: Renew the certificate of the node, or that of its authority.
      - alert: RxraftPortExposed
        expr: max without (code, severity) (rxraft_problems{code="portExposed"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Anybody who reaches the Raft port of {{ $labels.node_id }} can read and change all data"
          description: Give all nodes "<secret>,none" as their secret. Once all have that, remove "none".
      # Fires before writes are refused, and while a member can still receive the database beside its own.
      - alert: RxraftDiskLow
        expr: rxraft_disk_margin_bytes < 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.node_id }} is getting too small for its state"
          description: Enlarge the volume. With SQLite, unless it is full, you can also delete rows and run rxraft snapshot --shrink.
      - alert: RxraftDiskFull
        expr: max without (code, severity) (rxraft_problems{code="diskFull"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.node_id }} is full"
          description: Free some space, or enlarge the volume.
      # For nightly backups. A node forgets its backups when it restarts, hence `max_over_time`.
      - alert: RxraftBackupOld
        expr: time() - max by (job) (max_over_time(rxraft_backup_last_timestamp_seconds[26h])) > 26 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had no backup for over 26 hours"
          description: Check the job that runs `rxraft backup` or saveBackup(), and take a backup now.
      - alert: RxraftStoreNearQuota
        expr: >-
          rxraft_kv_used_bytes / rxraft_kv_quota_bytes
          and on (job, node_id) rxraft_problems{code="quotaNearLimit"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The store uses {{ $value | humanizePercentage }} of the quota of {{ $labels.node_id }}"
          description: Delete keys, or give all nodes more memory and a higher --quota-mib.
      - alert: RxraftStoreAtQuota
        expr: increase(rxraft_kv_quota_refusals_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node_id }} refuses puts, because the store is at its quota"
          description: Reads and deletions still work. Delete keys, or give all nodes more memory and a higher --quota-mib.
      - alert: RxraftAccessDenied
        expr: round(increase(rxraft_requests_denied_total[5m])) > 20
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node_id }} denies many requests ({{ $labels.reason }})"
          description: A client has an old token, or somebody guesses. The log has the addresses.
      # Each process counts its own runs, so scrape the replicas too. `increase` extrapolates, hence `round`.
      - alert: RxraftJobKeepsFailing
        expr: round(increase(rxraft_jobs_failed_total[15m])) >= 3
        labels: { severity: warning }
        annotations:
          summary: "Jobs have failed {{ $value }} times on {{ $labels.node_id }} within 15 minutes"
          description: The event JobEnded has the name of the job and its error.
      - alert: RxraftSlotOverdue
        expr: max by (job) (rxraft_problems{code="slotOverdue"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A schedule of {{ $labels.job }} has not started its slot"
          description: No process runs the schedule, or its last run hangs. The event SlotsOverdue names it.
      - alert: RxraftTableNearLimit
        expr: max by (job) (rxraft_table_fullness) and max by (job) (rxraft_problems{code="tableNearLimit"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A table of {{ $labels.job }} is at {{ $value | humanizePercentage }} of its limit"
          description: At the limit, new claims, schedules, sessions, keys or timers are refused. The event TablesCounted has their numbers.
      # Not `rxraft_problems`, which doesn't name the pipe.
      - alert: RxraftPipeBehind
        expr: max by (job, pipe) (rxraft_pipe_backlog_size_bytes / rxraft_pipe_backlog_limit_bytes) >= 0.5
        labels: { severity: warning }
        annotations:
          summary: "The backlog of the pipe {{ $labels.pipe }} is at {{ $value | humanizePercentage }} of its bound"
          description: At three quarters, it refuses writes. Check its receiver, raise maxBacklogBytes, or if it is retired, run rxraft reset-pipe.
      # Not `increase`, which takes the replay of a restarted member for a loss, and misses one before the first scrape.
      - alert: RxraftPipeOverflow
        expr: >-
          max by (job, pipe) (rxraft_pipe_missed_transitions) > 0
          unless max by (job, pipe) (rxraft_pipe_missed_transitions)
          <= max by (job, pipe) (last_over_time(rxraft_pipe_missed_transitions[1d] offset 15m))
        labels: { severity: critical }
        annotations:
          summary: "The pipe {{ $labels.pipe }} has lost {{ $value }} transitions since its start"
          description: Its backlog has exceeded maxBacklogBytes. Repair its receiver, and fill the gap from the state.
      - alert: RxraftPipeWaits
        expr: min by (job, pipe) (rxraft_pipe_waiting) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The pipe {{ $labels.pipe }} has not started for 30 minutes"
          description: It gets no transition from before its start. `rxraft status` says what it waits for.
