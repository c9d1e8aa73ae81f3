# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - {series: 'up{job="stele", instance="n0"}', values: "1x40"}
      - {series: 'up{job="stele", instance="n1"}', values: "1 1 1 1 0x40"}
      - {series: 'stele_raft_role{job="stele", instance="n0", role="leader"}', values: "1x12 0x40"}
      - {series: 'stele_raft_role{job="stele", instance="n1", role="leader"}', values: "0x50"}
      - {series: 'stele_checkpoint_contradictions{instance="n0", ledger="accounts"}', values: "0x10 1x40"}
      - {series: 'stele_clock_offset_seconds{instance="n0"}', values: "-3x40"}
      - {series: 'stele_disk_free_bytes{instance="n0"}', values: "5000000000x20 500000000x20"}
      - {series: 'stele_disk_reserve_bytes{instance="n0"}', values: "536870912x40"}
      - {series: 'stele_http_errors_total{instance="n0"}', values: "0x40"}
    alert_rule_test:
      - {alertname: SteleNodeDown, eval_time: 1m, exp_alerts: []}
      - alertname: SteleNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, instance: n1}
            exp_annotations:
              summary: "n1 does not answer"
              action: "Look at its log. One zone more may be too many: stele cluster status"
      - {alertname: SteleNoLeader, eval_time: 2m, exp_alerts: []}
      - alertname: SteleNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: stele}
            exp_annotations:
              summary: "No node leads: nothing can be written"
              action: "Bring back as many nodes as are needed for a majority (docs/runbooks/hosts.md, A zone is lost)"
      - alertname: SteleContradiction
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, ledger: accounts}
            exp_annotations:
              summary: "A replica has signed another history of accounts"
              action: "Keep the data of all nodes, and compare them (docs/runbooks/damage.md, Journals differ)"
      - alertname: SteleClockOff
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n0}
            exp_annotations:
              summary: "The clock of n0 is 3s off"
              action: "Look after its time service; beyond 5 s the node takes no writes"
      - {alertname: SteleDiskFull, eval_time: 4m, exp_alerts: []}
      - alertname: SteleDiskFull
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n0}
            exp_annotations:
              summary: "The disk of n0 is nearly full: it accepts no writes as leader"
              action: "Give it a larger disk (docs/runbooks/hosts.md, A disk is full)"
      - {alertname: SteleErrors, eval_time: 9m, exp_alerts: []}
  - name: a standby falls behind; a follower that is cut off takes another for behind, too
    interval: 15s
    input_series:
      - {series: 'stele_standby_lag_seconds{job="stele", instance="n0", peer="n3"}', values: "0x8 15+15x20"}
      - {series: 'stele_standby_lag_seconds{job="stele", instance="n1", peer="n3"}', values: "0x8 14+15x20"}
      - {series: 'stele_standby_lag_seconds{job="stele", instance="n0", peer="n4"}', values: "0.1x30"}
      - {series: 'stele_standby_lag_seconds{job="stele", instance="n1", peer="n4"}', values: "0x8 14+15x20"}
      - {series: 'stele_raft_role{job="stele", instance="n0", role="leader"}', values: "1x30"}
      - {series: 'stele_raft_role{job="stele", instance="n1", role="leader"}', values: "0x30"}
    alert_rule_test:
      - {alertname: SteleStandbyBehind, eval_time: 3m, exp_alerts: []}
      - alertname: SteleStandbyBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, peer: n3}
            exp_annotations:
              summary: "The standby n3 may lack the writes of the last 3m 0s"
              action: "Check that it runs, and the network between the regions (docs/runbooks/region.md)"
  - name: the archive falls behind, and stays one alert while the leader changes twice
    interval: 15s
    input_series:
      # n0 and n1 overlap. n2 follows an election without samples, counts from 0, and sees the archiver return.
      - {series: 'stele_archive_age_seconds{job="stele", instance="n0"}', values: "1x3 15+15x16 stale"}
      - {series: 'stele_archive_age_seconds{job="stele", instance="n1"}', values: "_x20 255+15x4 stale"}
      - {series: 'stele_archive_age_seconds{job="stele", instance="n2"}', values: "_x27 0+15x9 1x12"}
      - {series: 'stele_archive_age_seconds{job="stele/brief", instance="n0"}', values: "1x11 45 1x36"}
    alert_rule_test:
      - {alertname: SteleArchiveBehind, eval_time: 3m, exp_alerts: []}
      - alertname: SteleArchiveBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "The archive of stele may lack the writes of the last 4m 15s"
              action: "Start stele-archive or the archiver's pod, and read its log. If you removed it on purpose, run stele backup unfollow"
      - alertname: SteleArchiveBehind
        eval_time: 7m15s
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "The archive of stele may lack the writes of the last 5m 15s"
              action: "Start stele-archive or the archiver's pod, and read its log. If you removed it on purpose, run stele backup unfollow"
      - alertname: SteleArchiveBehind
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "The archive of stele may lack the writes of the last 1m 15s"
              action: "Start stele-archive or the archiver's pod, and read its log. If you removed it on purpose, run stele backup unfollow"
      - {alertname: SteleArchiveBehind, eval_time: 11m, exp_alerts: []}
  - name: a gap in a current archive is an alarm of the leader
    interval: 15s
    input_series:
      - {series: 'stele_archive_age_seconds{job="stele", instance="n0"}', values: "1x12"}
      - {series: 'stele_alarms{job="stele", instance="n0"}', values: "1x12"}
      - {series: 'stele_alarms{job="stele", instance="n1"}', values: "0x12"}
    alert_rule_test:
      - {alertname: SteleArchiveBehind, eval_time: 3m, exp_alerts: []}
      - alertname: SteleAlarm
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, instance: n0}
            exp_annotations:
              summary: "n0 has 1 alarms"
              action: "GET /readyz lists them"
  - name: a second cluster, which has a leader and the same ledgers, hides nothing
    interval: 15s
    input_series:
      - {series: 'up{job="stele/default/bank", instance="n0"}', values: "0x40"}
      - {series: 'up{job="other", instance="n0"}', values: "0x40"}
      - {series: 'stele_raft_role{job="stele/default/bank", instance="n1", role="leader"}', values: "0x40"}
      - {series: 'stele_raft_role{job="stele/default/shop", instance="n0", role="leader"}', values: "1x40"}
      - {series: 'stele_raft_role{job="stele/default/shop", instance="n1", role="leader"}', values: "0x40"}
      - {series: 'stele_ledger_unsealed_blocks{job="stele/default/bank", ledger="accounts"}', values: "20000x40"}
      - {series: 'stele_ledger_unsealed_blocks{job="stele/default/shop", ledger="accounts"}', values: "0x40"}
    alert_rule_test:
      - alertname: SteleNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele/default/bank, instance: n0}
            exp_annotations:
              summary: "n0 does not answer"
              action: "Look at its log. One zone more may be too many: stele cluster status"
      - alertname: SteleNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: stele/default/bank}
            exp_annotations:
              summary: "No node leads: nothing can be written"
              action: "Bring back as many nodes as are needed for a majority (docs/runbooks/hosts.md, A zone is lost)"
      - alertname: SteleUnsealed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele/default/bank, ledger: accounts}
            exp_annotations:
              summary: "20000 blocks of accounts cannot be proved yet"
              action: "The leader is overloaded, or seal_interval_s is 0"
  - name: all nodes are down
    interval: 15s
    input_series:
      - {series: 'up{job="stele", instance="n0"}', values: "1x8 0x40"}
      - {series: 'stele_raft_role{job="stele", instance="n0", role="leader"}', values: "1x8 stale"}
    alert_rule_test:
      - {alertname: SteleNoLeader, eval_time: 1m, exp_alerts: []}
      - alertname: SteleNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: stele}
            exp_annotations:
              summary: "No node leads: nothing can be written"
              action: "Bring back as many nodes as are needed for a majority (docs/runbooks/hosts.md, A zone is lost)"
  - name: a node is partitioned, and still scraped
    interval: 15s
    input_series:
      - {series: 'stele_raft_role{job="stele", instance="n0", role="leader"}', values: "1x40"}
      - {series: 'stele_raft_role{job="stele", instance="n1", role="leader"}', values: "0x40"}
      - {series: 'stele_raft_member_connected{job="stele", instance="n0", peer="n1"}', values: "0x40"}
      - {series: 'stele_raft_member_connected{job="stele", instance="n0", peer="n2"}', values: "1x40"}
      - {series: 'stele_raft_member_connected{job="stele", instance="n1", peer="n0"}', values: "0x40"}
    alert_rule_test:
      - alertname: SteleMemberUnreachable
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, instance: n0, peer: n1}
            exp_annotations:
              summary: "The leader has no connection to n1"
              action: "If that node runs, check the network and the certificates: stele cluster status"
  - name: a sink's destination is down
    interval: 1m
    input_series:
      - {series: 'stele_sink_lag_seconds{job="sinks-of-stele", instance="lake"}', values: "0+60x15"}
    alert_rule_test:
      - {alertname: SteleSinkBehind, eval_time: 6m, exp_alerts: []}
      - alertname: SteleSinkBehind
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: sinks-of-stele, instance: lake}
            exp_annotations:
              summary: "The sink lake is behind or has stopped"
              action: "Its log says whether the destination or the cluster fails"
  - name: a gateway stops, and another fills up
    interval: 1m
    input_series:
      - {series: 'up{job="gateways-of-stele", instance="g"}', values: "1 1 0x5"}
      - {series: 'stele_gateway_connections{instance="h"}', values: "100+20x5 200x5"}
      - {series: 'stele_gateway_connections_max{instance="h"}', values: "200x11"}
    alert_rule_test:
      - {alertname: SteleGatewayFull, eval_time: 8m, exp_alerts: []}
      - alertname: SteleGatewayFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, instance: h}
            exp_annotations:
              summary: "The gateway h is near its limit of connections"
              action: "Shrink the clients' pools, raise --connections-max, or add a gateway"
      - {alertname: SteleGatewayDown, eval_time: 3m, exp_alerts: []}
      - alertname: SteleGatewayDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: gateways-of-stele, instance: g}
            exp_annotations:
              summary: "The gateway g for clients of PostgreSQL has stopped"
              action: "Read its log, and start it again"
  - name: one bulk line is refused
    interval: 1m
    input_series:
      - {series: 'stele_bulk_lines_total{instance="a", result="accepted"}', values: "0+100x30"}
      - {series: 'stele_bulk_lines_total{instance="a", result="refused"}', values: "0x5 1x25"}
    alert_rule_test:
      - {alertname: SteleBulkLinesRefused, eval_time: 5m, exp_alerts: []}
      - alertname: SteleBulkLinesRefused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a has refused lines of a bulk load"
              action: "Check that the sender reads the response's body. Log shippers need stele gateway logs (docs/develop/logs.md)"
      - {alertname: SteleBulkLinesRefused, eval_time: 25m, exp_alerts: []}
  - name: a receiver stops, another keeps failing, and a third sees a change of leader
    interval: 1m
    input_series:
      - {series: 'up{job="receivers-of-stele", instance="r"}', values: "1 1 0x20"}
      - {series: 'stele_receiver_requests_total{instance="s", status="503"}', values: "0+5x20"}
      - {series: 'stele_receiver_requests_total{instance="t", status="503"}', values: "0 0 3x20"}
      - {series: 'stele_receiver_requests_total{instance="t", status="200"}', values: "0+50x20"}
    alert_rule_test:
      - alertname: SteleReceiverDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: receivers-of-stele, instance: r}
            exp_annotations:
              summary: "The receiver of logs r has stopped"
              action: "Start it again: senders drop records when their buffers are full"
      - alertname: SteleReceiverFailing
        eval_time: 13m
        exp_alerts:
          - exp_labels: {severity: warning, instance: s, status: "503"}
            exp_annotations:
              summary: "The receiver of logs s keeps answering 503"
              action: "Those records are not stored; docs/develop/logs.md explains each status"
  - name: SteleReceiverRefused fires at once, also before the first scrape
    interval: 1m
    input_series:
      - {series: 'stele_receiver_requests_total{instance="r", status="413"}', values: "1x60"}
      - {series: 'stele_receiver_requests_total{instance="s", status="413"}', values: "0x29 1x30"}
    alert_rule_test:
      - alertname: SteleReceiverRefused
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: critical, instance: r, status: "413"}
            exp_annotations:
              summary: "The receiver of logs r has answered 413, after which senders drop their records"
              action: "Read its log, correct the sender, and send the records again"
      - alertname: SteleReceiverRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, instance: s, status: "413"}
            exp_annotations:
              summary: "The receiver of logs s has answered 413, after which senders drop their records"
              action: "Read its log, correct the sender, and send the records again"
  - name: SteleReceiverClosedUnread fires at once, also before the first scrape
    interval: 1m
    input_series:
      - {series: 'stele_receiver_connections_closed_total{instance="r", reason="unread"}', values: "1x60"}
      - {series: 'stele_receiver_connections_closed_total{instance="s", reason="unread"}', values: "0x29 1x30"}
    alert_rule_test:
      - alertname: SteleReceiverClosedUnread
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: critical, instance: r, reason: "unread"}
            exp_annotations:
              summary: "The receiver of logs r has closed an unread connection"
              action: "Raise --connections-max: a sender that does not retry has lost records"
      - alertname: SteleReceiverClosedUnread
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, instance: s, reason: "unread"}
            exp_annotations:
              summary: "The receiver of logs s has closed an unread connection"
              action: "Raise --connections-max: a sender that does not retry has lost records"
  - name: SteleReceiverCannotRead fires at once, also before the first scrape
    interval: 1m
    input_series:
      - {series: 'stele_receiver_warnings_total{instance="r", reason="body-undecoded"}', values: "1x60"}
      - {series: 'stele_receiver_warnings_total{instance="s", reason="body-undecoded"}', values: "0x29 1x30"}
    alert_rule_test:
      - alertname: SteleReceiverCannotRead
        eval_time: 0m
        exp_alerts:
          - exp_labels: {severity: warning, instance: r, reason: "body-undecoded"}
            exp_annotations:
              summary: "The receiver of logs r stores records that searches can miss (body-undecoded)"
              action: "Its log names a record and the remedy"
      - alertname: SteleReceiverCannotRead
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: s, reason: "body-undecoded"}
            exp_annotations:
              summary: "The receiver of logs s stores records that searches can miss (body-undecoded)"
              action: "Its log names a record and the remedy"
  - name: one source fails in every way, and another is well
    interval: 1m
    input_series:
      - {series: 'stele_source_lag_seconds{job="sources-of-stele", instance="shop"}', values: "0+60x70"}
      - {series: 'stele_source_lag_seconds{job="sources-of-stele", instance="well"}', values: "2x70"}
      - {series: 'up{job="sources-of-stele", instance="shop"}', values: "1 0x70"}
      - {series: 'up{job="sources-of-stele", instance="well"}', values: "1 0 0 1x70"}
      - {series: 'stele_source_retained_wal_bytes{job="sources-of-stele", instance="shop"}', values: "0+1e9x70"}
      - {series: 'stele_source_retained_wal_bytes{job="sources-of-stele", instance="well"}', values: "1e9x70"}
      - {series: 'stele_source_wal_bounded{job="sources-of-stele", instance="shop"}', values: "0x70"}
      - {series: 'stele_source_wal_bounded{job="sources-of-stele", instance="well"}', values: "1x70"}
      - {series: 'stele_source_gap{job="sources-of-stele", instance="shop"}', values: "0 0 1 stale"}
      - {series: 'stele_source_gap{job="sources-of-stele", instance="well"}', values: "0 0 1 stale _ 0x70"}
    alert_rule_test:
      - {alertname: SteleSourceBehind, eval_time: 9m, exp_alerts: []}
      - alertname: SteleSourceBehind
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: sources-of-stele, instance: shop}
            exp_annotations:
              summary: "The source shop is behind"
              action: "Its log says whether the database or the cluster fails"
      - {alertname: SteleSourceDown, eval_time: 4m, exp_alerts: []}
      - alertname: SteleSourceDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: sources-of-stele, instance: shop}
            exp_annotations:
              summary: "The source shop has stopped, and PostgreSQL keeps its WAL"
              action: "Read its log, then start it again or run stele source remove"
      - {alertname: SteleSourceRetainsWal, eval_time: 8m, exp_alerts: []}
      - alertname: SteleSourceRetainsWal
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: sources-of-stele, instance: shop}
            exp_annotations:
              summary: "PostgreSQL keeps more than 4 GiB of WAL for the source shop"
              action: "Check the database's free disk space, and why the source is behind"
      - {alertname: SteleSourceWalUnbounded, eval_time: 59m, exp_alerts: []}
      - alertname: SteleSourceWalUnbounded
        eval_time: 61m
        exp_alerts:
          - exp_labels: {severity: warning, job: sources-of-stele, instance: shop}
            exp_annotations:
              summary: "The source shop can fill PostgreSQL's disk"
              action: "Set max_slot_wal_keep_size"
      - {alertname: SteleSourceGap, eval_time: 1m, exp_alerts: []}
      - alertname: SteleSourceGap
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: sources-of-stele, instance: shop}
            exp_annotations:
              summary: "The source shop has missed changes"
              action: "Find the cause, then run stele source compare and stele source reconcile"
  - interval: 1m
    input_series:
      - {series: 'stele_expiry_paused_ledgers{job="stele", instance="n0"}', values: "2x10 0x10"}
      - {series: 'stele_expiry_paused_ledgers{job="stele", instance="n1"}', values: "2x10 0x10"}
    alert_rule_test:
      - {alertname: SteleExpiryPaused, eval_time: 4m, exp_alerts: []}
      - alertname: SteleExpiryPaused
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "Expiry waits in 2 ledgers after a restore, recovery, import or step of the clock"
              action: "Place the lost holds or correct the clocks, then run stele retention resume (docs/runbooks/README.md)"
      - {alertname: SteleExpiryPaused, eval_time: 12m, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'stele_expiry_overdue_seconds{job="stele", instance="n0", ledger="stalled"}', values: "3660+60x40 0x9"}
      - {series: 'stele_expiry_overdue_seconds{job="stele", instance="n1", ledger="stalled"}', values: "3660+60x50"}
      - {series: 'stele_expiry_overdue_seconds{job="stele", instance="n0", ledger="released"}', values: "9000000x10 600x40"}
    alert_rule_test:
      - {alertname: SteleExpiryOverdue, eval_time: 29m, exp_alerts: []}
      - alertname: SteleExpiryOverdue
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, ledger: stalled}
            exp_annotations:
              summary: "A document of stalled expired 1h 32m 0s ago, and is not erased"
              action: "Find the cause in the leader's log (docs/runbooks/README.md, Expiry is overdue)"
      - {alertname: SteleExpiryOverdue, eval_time: 43m, exp_alerts: []}

  - name: rotations that have stopped
    interval: 5m
    input_series:
      - {series: 'stele_series_overdue_seconds{job="stele", series="audit"}', values: "0+300x45"}
      - {series: 'node_systemd_unit_state{name="stele-rotate@a.timer", state="active"}', values: "1 stale"}
      - {series: 'node_systemd_unit_state{name="stele-rotate@b.timer", state="active"}', values: "1x45"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="bank-rotate-a"}', values: "-86400x45"}
      - {series: 'up{job="stele/a/bank"}', values: "1x45"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="bank-rotate-a"}', values: "-90000x45"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="mysql-rotate-keys"}', values: "-90000x45"}
    alert_rule_test:
      - {alertname: SteleSeriesOverdue, eval_time: 2h, exp_alerts: []}
      - alertname: SteleSeriesOverdue
        eval_time: 200m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, series: audit}
            exp_annotations:
              summary: "A period of audit is open after its time"
              action: "Start the timer or CronJob of stele period rotate, and read its log"
      - alertname: SteleRotationStopped
        eval_time: 200m
        exp_alerts:
          - exp_labels: {severity: warning, name: stele-rotate@a.timer}
            exp_annotations:
              summary: "stele-rotate@a.timer has stopped, or keeps failing"
              action: "Start the timer or CronJob of stele period rotate, and read its log"
          - exp_labels: {severity: warning, cronjob: bank-rotate-a}
            exp_annotations:
              summary: "bank-rotate-a has stopped, or keeps failing"
              action: "Start the timer or CronJob of stele period rotate, and read its log"

  - name: a scrub that finishes no round
    interval: 1m
    input_series:
      - {series: 'stele_scrub_age_seconds{job="stele", instance="n0"}', values: "1210000+60x70"}
      - {series: 'stele_scrub_age_seconds{job="stele", instance="n1"}', values: "600000+60x70"}
    alert_rule_test:
      - alertname: SteleScrubOverdue
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: warning, job: stele, instance: n0}
            exp_annotations:
              summary: "n0 has not finished a round of its scrub for two weeks"
              action: "Raise or remove scrub_rows_per_s (docs/runbooks/README.md, The scrub is overdue)"
  # n0 is slow, n1 has one long sync, and n2 is idle.
  - interval: 1m
    input_series:
      - {series: 'stele_raft_sync_seconds_sum{instance="n0"}', values: "0+40x15"}
      - {series: 'stele_raft_sync_seconds_count{instance="n0"}', values: "0+100x15"}
      - {series: 'stele_raft_sync_seconds_sum{instance="n1"}', values: "0x10 30x5"}
      - {series: 'stele_raft_sync_seconds_count{instance="n1"}', values: "0+1x15"}
      - {series: 'stele_raft_sync_seconds_sum{instance="n2"}', values: "9x15"}
      - {series: 'stele_raft_sync_seconds_count{instance="n2"}', values: "9x15"}
    alert_rule_test:
      - alertname: SteleDiskSlow
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n0}
            exp_annotations:
              summary: "A sync takes 400ms on n0"
              action: "If it leads, run stele cluster transfer. Check the volume (docs/runbooks/README.md, A disk is slow or hangs)"
  - name: a backup job fails, and is repeated
    interval: 5m
    input_series:
      - {series: 'up{job="stele/a/bank"}', values: "1x45"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="mysql-backup"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="mysql-backup"}', values: "1x20"}
      - {series: 'kube_cronjob_created{namespace="b", cronjob="bank-backup"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="b", cronjob="bank-backup"}', values: "1x20"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="bank-backup"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="bank-backup"}', values: "1x20"}
      - {series: 'kube_cronjob_status_active{namespace="a", cronjob="bank-backup"}', values: "1x4 0x15"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="bank-backup"}', values: "_x12 3600x8"}
    alert_rule_test:
      - {alertname: SteleJobFailed, eval_time: 20m, exp_alerts: []}
      - alertname: SteleJobFailed
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: bank-backup}
            exp_annotations:
              summary: "The last job of bank-backup has failed"
              action: "Read the log of its pod, and run the job again"
      - {alertname: SteleJobFailed, eval_time: 70m, exp_alerts: []}
