# promtool test rules examples/monitoring/alerts.test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a cluster alerts while all its members are down, although a client and another cluster run
    interval: 1m
    input_series:
      - { series: 'rxraft_running{job="shop",node_id="a"}', values: 1x4 stale }
      - { series: 'rxraft_running{job="shop",node_id="b"}', values: 1x9 stale _x9 1x5 }
      - { series: 'rxraft_store_live{job="shop",node_id="r1"}', values: 0x25 }
      - { series: 'rxraft_running{job="blog",node_id="a"}', values: 1x25 }
    alert_rule_test:
      - { eval_time: 9m, alertname: RxraftClusterDown }
      - eval_time: 11m
        alertname: RxraftClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations:
              summary: No member of shop reports its metrics
              description: All members are down, or Prometheus can't reach them.
      - { eval_time: 21m, alertname: RxraftClusterDown }

  - name: calls that fail on all running members are critical, but not while one member serves
    interval: 1m
    input_series:
      - { series: 'rxraft_running{job="shop",node_id="a"}', values: 1x12 }
      - { series: 'rxraft_running{job="shop",node_id="b"}', values: 1x12 }
      - { series: 'rxraft_running{job="shop",node_id="c"}', values: 1x7 stale }
      - { series: 'rxraft_calls_stopped{job="shop",node_id="a"}', values: 1x12 }
      - { series: 'rxraft_calls_stopped{job="shop",node_id="b"}', values: 1x10 0 0 }
      - { series: 'rxraft_calls_stopped{job="shop",node_id="c"}', values: 0x4 1x2 stale }
      # The other member doesn't report the gauge.
      - { series: 'rxraft_running{job="blog",node_id="a"}', values: 1x12 }
      - { series: 'rxraft_running{job="blog",node_id="b"}', values: 1x12 }
      - { series: 'rxraft_calls_stopped{job="blog",node_id="a"}', values: 1x12 }
    alert_rule_test:
      - { eval_time: 4m, alertname: RxraftCallsStopped }
      - eval_time: 6m
        alertname: RxraftCallsStopped
        exp_alerts: &stopped
          - exp_labels: { severity: critical, job: shop }
            exp_annotations:
              summary: Calls fail on all running members of shop
              description: "`rxraft status` names the cause, and gives the next step."
      - { eval_time: 10m, alertname: RxraftCallsStopped, exp_alerts: *stopped }
      - { eval_time: 11m, alertname: RxraftCallsStopped }

  - name: a crash loop of all members is critical, but neither that of one, nor two rolling restarts
    interval: 1m
    input_series:
      - { series: 'rxraft_run_id{job="crashing",node_id="a"}', values: 1 1 2 2 3 3 4 4 5x25 }
      - { series: 'rxraft_run_id{job="crashing",node_id="b",instance="old"}', values: 1 1 2 2 stale }
      - { series: 'rxraft_run_id{job="crashing",node_id="b",instance="new"}', values: _x4 3 stale 4 stale 5x25 }
      - { series: 'rxraft_run_id{job="one",node_id="a"}', values: 1+1x33 }
      - { series: 'rxraft_run_id{job="one",node_id="b"}', values: 1x33 }
      - { series: 'rxraft_run_id{job="rolling",node_id="a"}', values: 1 stale 2 2 2 2 stale 3x26 }
      - { series: 'rxraft_run_id{job="rolling",node_id="b"}', values: 1 1 stale 2 2 stale 3x27 }
    alert_rule_test:
      - { eval_time: 7m, alertname: RxraftCrashLoop }
      - eval_time: 9m
        alertname: RxraftCrashLoop
        exp_alerts:
          - exp_labels: { severity: critical, job: crashing }
            exp_annotations:
              summary: All members of crashing keep restarting
              description: Each has restarted at least four times within 20 minutes. Read the last error in their logs.
      - { eval_time: 30m, alertname: RxraftCrashLoop }

  - name: a member that can't be scraped alerts, but neither a short restart nor a target of another job
    interval: 1m
    input_series:
      - { series: 'rxraft_running{job="shop",node_id="a"}', values: 1x10 }
      - { series: 'up{job="shop",instance="b:8101"}', values: 1 1 0 0 1x6 }
      - { series: 'up{job="shop",instance="c:8101"}', values: 1 0x5 1x3 }
      - { series: 'up{job="mail",instance="m:9100"}', values: 0x10 }
    alert_rule_test:
      - { eval_time: 2m, alertname: RxraftMemberNotScraped }
      - eval_time: 4m
        alertname: RxraftMemberNotScraped
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: "c:8101" }
            exp_annotations:
              summary: Prometheus can't scrape c:8101
              description: Restart it if it is down or hangs. Otherwise check its HTTP address and the token.
      - { eval_time: 8m, alertname: RxraftMemberNotScraped }

  - name: a certificate alerts until its renewal, and a node without one never does
    interval: 1m
    input_series:
      - series: 'rxraft_problems{job="shop",node_id="a",code="certificateExpiring",severity="warning"}'
        values: 0x5 1x3 0x5
      - series: 'rxraft_problems{job="blog",node_id="a",code="certificateExpiring",severity="warning"}'
        values: 0x15
    alert_rule_test:
      - { eval_time: 5m, alertname: RxraftCertificateExpires }
      - eval_time: 6m
        alertname: RxraftCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, node_id: a }
            exp_annotations:
              summary: A certificate of a expires soon
              description: Renew the certificate of the node, or that of its authority.
      - { eval_time: 10m, alertname: RxraftCertificateExpires }

  - name: three failures of a job alert, two don't, and the alert ends
    interval: 1m
    input_series:
      - { series: 'rxraft_jobs_failed_total{job="shop",node_id="r1"}', values: 0x20 3x30 }
      - { series: 'rxraft_jobs_failed_total{job="shop",node_id="r2"}', values: 7x20 9x30 }
    alert_rule_test:
      - { eval_time: 20m, alertname: RxraftJobKeepsFailing }
      - eval_time: 22m
        alertname: RxraftJobKeepsFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, node_id: r1 }
            exp_annotations:
              summary: Jobs have failed 3 times on r1 within 15 minutes
              description: The event JobEnded has the name of the job and its error.
      - { eval_time: 40m, alertname: RxraftJobKeepsFailing }

  - name: an overdue slot alerts once for the cluster, unless it starts soon
    interval: 1m
    input_series:
      - series: 'rxraft_problems{job="shop",node_id="a",code="slotOverdue",severity="warning"}'
        values: 0 1 1 0 0 1x10
      - series: 'rxraft_problems{job="shop",node_id="b",code="slotOverdue",severity="warning"}'
        values: 0 1 1 0 0 1x10
    alert_rule_test:
      - { eval_time: 2m, alertname: RxraftSlotOverdue }
      - eval_time: 7m
        alertname: RxraftSlotOverdue
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: A schedule of shop has not started its slot
              description: No process runs the schedule, or its last run hangs. The event SlotsOverdue names it.

  - name: a table alerts above 80 % of its limit
    interval: 1m
    input_series:
      - { series: 'rxraft_table_fullness{job="shop",node_id="a"}', values: 0.8x9 0.85x10 }
      - { series: 'rxraft_table_fullness{job="shop",node_id="b"}', values: 0.8x9 0.84x10 }
      - series: 'rxraft_problems{job="shop",node_id="a",code="tableNearLimit",severity="warning"}'
        values: 0x9 1x10
    alert_rule_test:
      - { eval_time: 14m, alertname: RxraftTableNearLimit }
      - eval_time: 15m
        alertname: RxraftTableNearLimit
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: A table of shop is at 85% of its limit
              description: At the limit, new claims, schedules, sessions, keys or timers are refused. The event TablesCounted has their numbers.

  - name: a node that stays unfit alerts, but neither a short replay nor a stopped node
    interval: 1m
    input_series:
      - { series: 'rxraft_unfit{job="shop",node_id="a"}', values: 1x10 }
      - { series: 'rxraft_unfit{job="shop",node_id="b"}', values: 1x3 0x6 }
      - { series: 'rxraft_unfit{job="shop",node_id="c"}', values: 1x10 }
      - { series: 'rxraft_running{job="shop",node_id="a"}', values: 1x10 }
      - { series: 'rxraft_running{job="shop",node_id="b"}', values: 1x10 }
      - { series: 'rxraft_running{job="shop",node_id="c"}', values: 0x10 }
    alert_rule_test:
      - { eval_time: 3m, alertname: RxraftNodeUnfit }
      - eval_time: 5m
        alertname: RxraftNodeUnfit
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, node_id: a }
            exp_annotations:
              summary: a is unfit to lead and to serve
              description: "`rxraft status` and the node's /readyz say why."

  - name: many denied requests alert, with their reason
    interval: 1m
    input_series:
      - { series: 'rxraft_requests_denied_total{job="shop",node_id="a",reason="unauthorized"}', values: 0+10x10 }
      - { series: 'rxraft_requests_denied_total{job="shop",node_id="a",reason="forbidden"}', values: 0+1x10 }
    alert_rule_test:
      - eval_time: 6m
        alertname: RxraftAccessDenied
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, node_id: a, reason: unauthorized }
            exp_annotations:
              summary: a denies many requests (unauthorized)
              description: A client has an old token, or somebody guesses. The log has the addresses.

  - name: a missing backup alerts, but not a restart of the node that gave the last one
    interval: 1m
    input_series:
      # a gives a backup at 10 h, and restarts at 12 h. b gives one at 40 h.
      - { series: 'rxraft_backup_last_timestamp_seconds{job="shop",node_id="a"}', values: 0x599 36000x119 0x1800 }
      - { series: 'rxraft_backup_last_timestamp_seconds{job="shop",node_id="b"}', values: 0x2399 144000x120 }
    alert_rule_test:
      - { eval_time: 35h, alertname: RxraftBackupOld }
      - eval_time: 39h
        alertname: RxraftBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: shop has had no backup for over 26 hours
              description: Check the job that runs `rxraft backup` or saveBackup(), and take a backup now.
      - { eval_time: 41h, alertname: RxraftBackupOld }

  - name: a disk alerts once its margin stays negative, and no longer when it has room
    interval: 1m
    input_series:
      - { series: 'rxraft_disk_margin_bytes{job="shop",node_id="a"}', values: 2e8x9 -7e7x7 2e8x2 }
      - { series: 'rxraft_disk_margin_bytes{job="shop",node_id="b"}', values: 0x13 -7e7x2 2e8x3 }
    alert_rule_test:
      - { eval_time: 9m, alertname: RxraftDiskLow }
      - eval_time: 16m
        alertname: RxraftDiskLow
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, node_id: a }
            exp_annotations:
              summary: The disk of a is getting too small for its state
              description: Enlarge the volume. With SQLite, unless it is full, you can also delete rows and run rxraft snapshot --shrink.
      - { eval_time: 19m, alertname: RxraftDiskLow }

  - name: a pipe alerts once for all members, from half of its bound until it is retired
    interval: 1m
    input_series:
      - { series: 'rxraft_pipe_backlog_size_bytes{job="shop",node_id="a",pipe="hook"}', values: 0+100x7 stale }
      - { series: 'rxraft_pipe_backlog_size_bytes{job="shop",node_id="b",pipe="hook"}', values: 0+100x7 stale }
      - { series: 'rxraft_pipe_backlog_size_bytes{job="shop",node_id="a",pipe="audit"}', values: 499x9 }
      - { series: 'rxraft_pipe_backlog_limit_bytes{job="shop",node_id="a",pipe="hook"}', values: 1000x7 stale }
      - { series: 'rxraft_pipe_backlog_limit_bytes{job="shop",node_id="b",pipe="hook"}', values: 1000x7 stale }
      - { series: 'rxraft_pipe_backlog_limit_bytes{job="shop",node_id="a",pipe="audit"}', values: 1000x9 }
      - series: 'rxraft_problems{job="shop",node_id="a",code="pipeBehind",severity="warning"}'
        values: 0x4 1x2 0x1
    alert_rule_test:
      - { eval_time: 4m, alertname: RxraftPipeBehind }
      - eval_time: 5m
        alertname: RxraftPipeBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, pipe: hook }
            exp_annotations:
              summary: The backlog of the pipe hook is at 50% of its bound
              description: At three quarters, it refuses writes. Check its receiver, raise maxBacklogBytes, or if it is retired, run rxraft reset-pipe.
      - { eval_time: 8m, alertname: RxraftPipeBehind }

  - name: each pipe that is behind has its alert
    interval: 1m
    input_series:
      - { series: 'rxraft_pipe_backlog_size_bytes{job="shop",node_id="a",pipe="hook"}', values: 900x2 }
      - { series: 'rxraft_pipe_backlog_size_bytes{job="shop",node_id="a",pipe="audit"}', values: 600x2 }
      - { series: 'rxraft_pipe_backlog_limit_bytes{job="shop",node_id="a",pipe="hook"}', values: 1000x2 }
      - { series: 'rxraft_pipe_backlog_limit_bytes{job="shop",node_id="a",pipe="audit"}', values: 1000x2 }
      - { series: 'rxraft_problems{job="shop",node_id="a",code="pipeBehind",severity="warning"}', values: 2x2 }
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ value: 2 }]

  - name: a low disk alerts although its free space is unknown
    interval: 1m
    input_series:
      - { series: 'rxraft_problems{job="shop",node_id="a",code="diskLow",severity="warning"}', values: 1x7 }
    promql_expr_test:
      - expr: count(ALERTS{alertname="RxraftProblem",alertstate="firing"})
        eval_time: 7m
        exp_samples: [{ value: 1 }]

  - name: lost transitions alert for 15 minutes, and not again after a replay, an outage or a reset
    interval: 1m
    input_series:
      # The loss is at 20 m. b replays at 40 m, both are down from 50 m to 60 m, and the reset is at 80 m.
      - series: 'rxraft_pipe_missed_transitions{job="shop",node_id="a",pipe="hook"}'
        values: 0x19 70x29 stale _x9 70x19 0x5
      - series: 'rxraft_pipe_missed_transitions{job="shop",node_id="b",pipe="hook"}'
        values: 0x19 70x19 30 70x8 stale _x9 70x19 0x5
    alert_rule_test:
      - { eval_time: 19m, alertname: RxraftPipeOverflow }
      - eval_time: 20m
        alertname: RxraftPipeOverflow
        exp_alerts: &overflow
          - exp_labels: { severity: critical, job: shop, pipe: hook }
            exp_annotations:
              summary: The pipe hook has lost 70 transitions since its start
              description: Its backlog has exceeded maxBacklogBytes. Repair its receiver, and fill the gap from the state.
      - { eval_time: 34m, alertname: RxraftPipeOverflow, exp_alerts: *overflow }
      - { eval_time: 35m, alertname: RxraftPipeOverflow }
      - { eval_time: 41m, alertname: RxraftPipeOverflow }
      - { eval_time: 72m, alertname: RxraftPipeOverflow }
      - { eval_time: 81m, alertname: RxraftPipeOverflow }

  - name: transitions that were lost before the first scrape of their pipe alert too
    interval: 1m
    input_series:
      - { series: 'rxraft_pipe_missed_transitions{job="shop",node_id="a",pipe="hook"}', values: _x20 70x5 }
    alert_rule_test:
      - { eval_time: 20m, alertname: RxraftPipeOverflow, exp_alerts: *overflow }

  - name: a pipe that waits alerts after half an hour, until any member has seen its start
    interval: 1m
    input_series:
      - { series: 'rxraft_pipe_waiting{job="shop",node_id="a",pipe="hook"}', values: 1x40 }
      - { series: 'rxraft_pipe_waiting{job="shop",node_id="b",pipe="hook"}', values: _x35 0x5 }
    alert_rule_test:
      - { eval_time: 29m, alertname: RxraftPipeWaits }
      - eval_time: 30m
        alertname: RxraftPipeWaits
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, pipe: hook }
            exp_annotations:
              summary: The pipe hook has not started for 30 minutes
              description: It gets no transition from before its start. `rxraft status` says what it waits for.
      - { eval_time: 35m, alertname: RxraftPipeWaits }

  - name: a problem without an alert of its own alerts at once if it is critical, and otherwise if it lasts
    interval: 1m
    input_series:
      - series: 'rxraft_problems{job="shop",node_id="a",code="filesLost",severity="critical"}'
        values: 1x10
      - series: 'rxraft_problems{job="shop",node_id="a",code="noLeader",severity="critical"}'
        values: 0 1x9
      - series: 'rxraft_problems{job="shop",node_id="a",code="leaderUnknown",severity="warning"}'
        values: 1 0x9
      - series: 'rxraft_problems{job="shop",node_id="a",code="pipeStuck",severity="warning"}'
        values: 1x10
      - series: 'rxraft_problems{job="shop",node_id="b",code="pipeStuck",severity="warning"}'
        values: 1x10
      - series: 'rxraft_problems{job="shop",node_id="a",code="portExposed",severity="warning"}'
        values: 1x10
    alert_rule_test:
      - { eval_time: 2m, alertname: RxraftProblem }
      - eval_time: 1m
        alertname: RxraftCriticalProblem
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, node_id: a, code: filesLost }
            exp_annotations:
              summary: a has the problem filesLost
              description: "`rxraft status` explains it, and gives the next step."
      - eval_time: 1m
        alertname: RxraftNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, node_id: a }
            exp_annotations:
              summary: a knows no leader, so it can't write
              description: "Check that a majority of the voters runs, and that this node reaches them."
      - eval_time: 5m
        alertname: RxraftProblem
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, code: pipeStuck }
            exp_annotations:
              summary: shop has the problem pipeStuck
              description: "`rxraft status` explains it, and gives the next step."

  - name: five elections alert, but neither four nor those of two rolling restarts, unless the leaders keep crashing
    interval: 1m
    input_series:
      - { series: 'rxraft_elections_won_total{job="four",node_id="a"}', values: 0x20 1 2 3 4x20 }
      - { series: 'rxraft_elections_won_total{job="five",node_id="a"}', values: 0x20 1 1 2 2 3x20 }
      - { series: 'rxraft_elections_won_total{job="five",node_id="b"}', values: 0x21 1 1 2x20 }
      - { series: 'rxraft_elections_won_total{job="rolled",node_id="a"}', values: 1x20 0 0 1 0 0 1x20 }
      - { series: 'rxraft_elections_won_total{job="rolled",node_id="b"}', values: 0x20 1 0 0 1 0x20 }
      - { series: 'rxraft_elections_won_total{job="rolled",node_id="c"}', values: 0x21 1 0 0 1 0x20 }
      - { series: 'rxraft_elections_won_total{job="crashing",node_id="a"}', values: 0x20 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 }
      - { series: 'rxraft_elections_won_total{job="crashing",node_id="b"}', values: 1x20 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 }
    alert_rule_test:
      - eval_time: 34m30s
        alertname: RxraftFrequentElections
        exp_alerts:
          - exp_labels: { severity: warning, job: five }
            exp_annotations:
              summary: five keeps changing its leader
              description: Look for slow disks, a lossy network or paused processes.
          - exp_labels: { severity: warning, job: crashing }
            exp_annotations:
              summary: crashing keeps changing its leader
              description: Look for slow disks, a lossy network or paused processes.
