# Each cluster is a job of its own, `stele` or `stele/…`, as prometheus.yml and the Helm chart name it.
groups:
  - name: stele
    rules:
      - alert: SteleNodeDown
        expr: up{job=~"stele(/.*)?"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: "Look at its log. One zone more may be too many: stele cluster status"
      - alert: SteleJobVanished
        # A pod without an address has no series `up`. Sinks and sources are compared by pod, because none replaces another.
        expr: (count by (job, namespace) (last_over_time(up{job=~"stele(/.*)?|(gateways|receivers)-of-stele"}[7d])) unless on (job, namespace) up) or (count by (job, namespace, pod) (last_over_time(up{job=~"(sinks|sources)-of-stele"}[7d])) unless on (job, namespace, pod) up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus no longer finds {{ or $labels.pod $labels.job }}"
          action: "Look for pods that cannot start. If you removed it on purpose, silence this alert for a week"
      - alert: SteleNoLeader
        # If no node answers, there are no series of roles.
        expr: (sum by (job) (stele_raft_role{role="leader"}) or 0 * sum by (job) (up{job=~"stele(/.*)?"})) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node leads: nothing can be written"
          action: "Bring back as many nodes as are needed for a majority (docs/runbooks/hosts.md, A zone is lost)"
      - alert: SteleMemberUnreachable
        expr: stele_raft_member_connected == 0 and on (job, instance) stele_raft_role{role="leader"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The leader has no connection to {{ $labels.peer }}"
          action: "If that node runs, check the network and the certificates: stele cluster status"
      - alert: SteleContradiction
        expr: max by (job, ledger) (stele_checkpoint_contradictions) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica has signed another history of {{ $labels.ledger }}"
          action: "Keep the data of all nodes, and compare them (docs/runbooks/damage.md, Journals differ)"
      - alert: SteleAlarm
        expr: stele_alarms > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} alarms"
          action: "GET /readyz lists them"
      - alert: SteleTokenExpiresSoon
        expr: min by (job, principal, token) (stele_token_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The token {{ $labels.token }} of {{ $labels.principal }} expires within two weeks, or has expired"
          action: "Replace the token, then revoke it (docs/operate/access.md, Renew a token)"
      - alert: SteleCertificateExpiresSoon
        expr: stele_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.use }}, or its authority, expires within two weeks, or has expired"
          action: "Renew it (docs/operate/tls.md)"
      - alert: SteleClientCertificateExpiresSoon
        expr: max by (job, principal) (stele_client_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The client certificate of {{ $labels.principal }} expires within two weeks, or has expired"
          action: "Issue another one with steled certificates client (docs/operate/tls.md)"
      - alert: SteleExpiryPaused
        expr: max by (job) (stele_expiry_paused_ledgers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Expiry waits in {{ $value }} ledgers after a restore, recovery, import or step of the clock"
          action: "Place the lost holds or correct the clocks, then run stele retention resume (docs/runbooks/README.md)"
      - alert: SteleSeriesOverdue
        expr: min by (job, series) (stele_series_overdue_seconds) > 3 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A period of {{ $labels.series }} is open after its time"
          action: "Start the timer or CronJob of stele period rotate, and read its log"
      # The chart's CronJobs are in the namespace of a cluster, and begin with the name of its release.
      - record: stele:cronjobs
        expr: count by (namespace, cronjob) (label_replace(label_join(kube_cronjob_created, "owner", "/", "namespace", "cronjob"), "job", "stele/$1", "owner", "(.+?)-(backup|checkpoints|rehearsal|whole|rotate-[^/]+)") and on (job) last_over_time(up{job=~"stele/.+"}[1d]))
      - alert: SteleJobFailed
        # The range outlasts the next run of a job that starts every ten minutes.
        expr: (last_over_time((kube_cronjob_status_last_schedule_time unless kube_cronjob_status_active > 0)[12m:30s]) and on (namespace, cronjob) stele:cronjobs) > (kube_cronjob_status_last_successful_time or kube_cronjob_created)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last job of {{ $labels.cronjob }} has failed"
          action: "Read the log of its pod, and run the job again"
      - alert: SteleRotationStopped
        # systemd unloads a disabled timer, so its past is compared with the present.
        expr: count by (name, cronjob) ((max_over_time(node_systemd_unit_state{name=~"stele-rotate@.+timer", state="active"}[1d]) == 1 unless on (name) node_systemd_unit_state{state="active"} == 1) or avg_over_time(node_systemd_unit_state{name=~"stele-rotate@.+service", state="failed"}[1h]) > 0.5 or time() - (kube_cronjob_status_last_successful_time{cronjob=~".+-rotate-.+"} or kube_cronjob_created{cronjob=~".+-rotate-.+"}) > 86400 and on (namespace, cronjob) stele:cronjobs)
        for: 3h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}{{ $labels.cronjob }} has stopped, or keeps failing"
          action: "Start the timer or CronJob of stele period rotate, and read its log"
      - alert: SteleExpiryOverdue
        # A follower that lags behind does not count.
        expr: min by (job, ledger) (stele_expiry_overdue_seconds) > 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A document of {{ $labels.ledger }} expired {{ $value | humanizeDuration }} ago, and is not erased"
          action: "Find the cause in the leader's log (docs/runbooks/README.md, Expiry is overdue)"
      - alert: SteleScrubOff
        expr: stele_scrub_enabled == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The scrub of {{ $labels.instance }} is turned off"
          action: "Remove the setting scrub_rows_per_s, and restart the node"
      - alert: SteleScrubOverdue
        expr: stele_scrub_age_seconds > 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not finished a round of its scrub for two weeks"
          action: "Raise or remove scrub_rows_per_s (docs/runbooks/README.md, The scrub is overdue)"
      - alert: SteleDiskFull
        expr: stele_disk_free_bytes < stele_disk_reserve_bytes
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full: it accepts no writes as leader"
          action: "Give it a larger disk (docs/runbooks/hosts.md, A disk is full)"
      - alert: SteleDiskSlow
        expr: rate(stele_raft_sync_seconds_sum[5m]) / rate(stele_raft_sync_seconds_count[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A sync takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          action: "If it leads, run stele cluster transfer. Check the volume (docs/runbooks/README.md, A disk is slow or hangs)"
      - alert: SteleDiskLow
        expr: stele_disk_free_bytes < 2 * stele_disk_reserve_bytes
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B free"
          action: "Give it a larger disk before writes are refused (docs/runbooks/hosts.md, A disk is full)"
      - alert: SteleDiskFullSoon
        expr: predict_linear(stele_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          action: "Give it a larger disk"
      - alert: SteleClockOff
        expr: abs(stele_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off"
          action: "Look after its time service; beyond 5 s the node takes no writes"
      - alert: SteleFollowerBehind
        expr: max by (job, peer) (stele_raft_follower_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} lacks {{ $value }} entries of the log"
          action: "Look at its disk and network; do not restart another node meanwhile"
      - alert: SteleStandbyBehind
        # The leader's value: a follower that is cut off counts on, however current the standby is.
        expr: max by (job, peer) (stele_standby_lag_seconds and on (job, instance) stele_raft_role{role="leader"} == 1) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.peer }} may lack the writes of the last {{ $value | humanizeDuration }}"
          action: "Check that it runs, and the network between the regions (docs/runbooks/region.md)"
      - alert: SteleUnsealed
        expr: min by (job, ledger) (stele_ledger_unsealed_blocks) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} blocks of {{ $labels.ledger }} cannot be proved yet"
          action: "The leader is overloaded, or seal_interval_s is 0"
      - alert: SteleErrors
        expr: sum by (instance) (rate(stele_http_errors_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to answer requests"
          action: "Its log has the reason"
      - alert: SteleDenials
        expr: sum by (instance) (rate(stele_http_denials_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} denies more than a request a second"
          action: "An expired token, or somebody who guesses: the log names principals and addresses"
      - alert: SteleBulkLinesRefused
        expr: sum by (instance) (increase(stele_bulk_lines_total{result="refused"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused lines of a bulk load"
          action: "Check that the sender reads the response's body. Log shippers need stele gateway logs (docs/develop/logs.md)"
      - alert: SteleNoBackup
        expr: time() - max by (job) (max_over_time(stele_job_success_timestamp_seconds{kind="backup"}[1d])) > 86400
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "No job has reported a stored backup for more than a day"
          action: "Look at the backup timer or job, and at stele backup list. If the job succeeds, upgrade its client"
      - alert: SteleArchiveBehind
        # Only the leader has the gauge, so the range covers an election. `for` is longer, so one sample fires no alert.
        expr: max by (job) (max_over_time(stele_archive_age_seconds[90s])) > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.job }} may lack the writes of the last {{ $value | humanizeDuration }}"
          action: "Start stele-archive or the archiver's pod, and read its log. If you removed it on purpose, run stele backup unfollow"
      - alert: SteleRehearsalOverdue
        # A rehearsal needs no cluster, so its unit reports through node_exporter. The range covers a lost host.
        expr: time() - (max by (instance) (max_over_time(stele_rehearsal_passed_timestamp_seconds[14d]) or max_over_time(stele_rehearsal_first_run_timestamp_seconds[14d])) or max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_created) and stele:cronjobs{cronjob=~".+-rehearsal", cronjob!~".+-rotate-.+"}) > 2 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No rehearsal of a restore has passed on {{ $labels.instance }}{{ $labels.cronjob }} for two hours"
          action: "Start the timer or CronJob, and read its log (docs/runbooks/rehearsal.md)"
      - alert: SteleWholeCheckOverdue
        expr: time() - (max by (instance) (max_over_time(stele_rehearsal_whole_passed_timestamp_seconds[30d]) or max_over_time(stele_rehearsal_whole_first_run_timestamp_seconds[30d])) or max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_created) and stele:cronjobs{cronjob=~".+-whole", cronjob!~".+-rotate-.+"}) > 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No whole check of the backups has passed on {{ $labels.instance }}{{ $labels.cronjob }} for two weeks"
          action: "Start the timer or CronJob, and read its log (docs/runbooks/rehearsal.md)"
      - alert: SteleRehearsalFailed
        # The range outlasts the next run, during which the unit does not count as failed.
        expr: max by (instance) (max_over_time(node_systemd_unit_state{name=~"stele-(rehearsal|whole-check).service", state="failed"}[1h])) == 1
        labels: {severity: warning}
        annotations:
          summary: "A rehearsal or whole check has failed on {{ $labels.instance }}"
          action: "Read journalctl -u stele-rehearsal -u stele-whole-check. Exit code 1 means damaged or forged data (docs/runbooks/rehearsal.md)"
      - alert: SteleCheckpointsNotSaved
        # The gauge is 0 in a cluster that saves none, and after a restart, so its past counts too.
        expr: time() - (max by (job) (max_over_time(stele_job_success_timestamp_seconds{kind="checkpoints"}[7d])) > 0) > 3 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No job has saved the checkpoints of {{ $labels.job }} for more than three hours"
          action: "Start the timer or CronJob of stele checkpoint save, and read its log. Exit code 6 is evidence of another history"
      - alert: SteleCheckpointUnitFailed
        # The range covers the next run, during which the unit's state is not "failed".
        expr: max by (instance) (max_over_time(node_systemd_unit_state{name="stele-checkpoints.service", state="failed"}[35m])) == 1
        labels: {severity: warning}
        annotations:
          summary: "stele checkpoint save has failed on {{ $labels.instance }}"
          action: "Read journalctl -u stele-checkpoints. Exit code 6 is evidence of another history"
      - alert: SteleCheckpointJobOverdue
        expr: time() - max by (namespace, cronjob) (kube_cronjob_status_last_successful_time or kube_cronjob_created) > 3 * 3600 and stele:cronjobs{cronjob=~".+-checkpoints", cronjob!~".+-rotate-.+"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No job of {{ $labels.cronjob }} has succeeded for more than three hours"
          action: "Look at the CronJob and the logs of its pods. Exit code 6 is evidence of another history"
      - alert: SteleSinkBehind
        expr: stele_sink_lag_seconds > 300 or up{job="sinks-of-stele"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The sink {{ $labels.instance }} is behind or has stopped"
          action: "Its log says whether the destination or the cluster fails"
      - alert: SteleGatewayDown
        expr: up{job="gateways-of-stele"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} for clients of PostgreSQL has stopped"
          action: "Read its log, and start it again"
      - alert: SteleGatewayFull
        expr: stele_gateway_connections >= 0.9 * stele_gateway_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} is near its limit of connections"
          action: "Shrink the clients' pools, raise --connections-max, or add a gateway"
      - alert: SteleReceiverDown
        expr: up{job="receivers-of-stele"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The receiver of logs {{ $labels.instance }} has stopped"
          action: "Start it again: senders drop records when their buffers are full"
      - alert: SteleReceiverRefused
        expr: increase(stele_receiver_requests_total{status=~"4.."}[15m]) > 0 or (stele_receiver_requests_total{status=~"4.."} > 0 unless stele_receiver_requests_total offset 15m)
        labels: {severity: critical}
        annotations:
          summary: "The receiver of logs {{ $labels.instance }} has answered {{ $labels.status }}, after which senders drop their records"
          action: "Read its log, correct the sender, and send the records again"
      - alert: SteleReceiverClosedUnread
        expr: increase(stele_receiver_connections_closed_total{reason=~"unread"}[15m]) > 0 or (stele_receiver_connections_closed_total{reason=~"unread"} > 0 unless stele_receiver_connections_closed_total offset 15m)
        labels: {severity: critical}
        annotations:
          summary: "The receiver of logs {{ $labels.instance }} has closed an {{ $labels.reason }} connection"
          action: "Raise --connections-max: a sender that does not retry has lost records"
      - alert: SteleReceiverCannotRead
        expr: increase(stele_receiver_warnings_total{reason=~"time-unreadable|body-undecoded"}[15m]) > 0 or (stele_receiver_warnings_total{reason=~"time-unreadable|body-undecoded"} > 0 unless stele_receiver_warnings_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "The receiver of logs {{ $labels.instance }} stores records that searches can miss ({{ $labels.reason }})"
          action: "Its log names a record and the remedy"
      - alert: SteleReceiverFailing
        expr: sum by (instance, status) (rate(stele_receiver_requests_total{status=~"[45].."}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The receiver of logs {{ $labels.instance }} keeps answering {{ $labels.status }}"
          action: "Those records are not stored; docs/develop/logs.md explains each status"
      - alert: SteleSourceBehind
        expr: stele_source_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.instance }} is behind"
          action: "Its log says whether the database or the cluster fails"
      - alert: SteleSourceDown
        expr: up{job="sources-of-stele"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The source {{ $labels.instance }} has stopped, and PostgreSQL keeps its WAL"
          action: "Read its log, then start it again or run stele source remove"
      - alert: SteleSourceRetainsWal
        expr: stele_source_retained_wal_bytes > 4 * 2^30
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "PostgreSQL keeps more than 4 GiB of WAL for the source {{ $labels.instance }}"
          action: "Check the database's free disk space, and why the source is behind"
      - alert: SteleSourceWalUnbounded
        expr: stele_source_wal_bounded == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.instance }} can fill PostgreSQL's disk"
          action: "Set max_slot_wal_keep_size"
      - alert: SteleSourceGap
        # The source ends after one scrape of its gap.
        expr: last_over_time(stele_source_gap[1d]) == 1
        labels: {severity: critical}
        annotations:
          summary: "The source {{ $labels.instance }} has missed changes"
          action: "Find the cause, then run stele source compare and stele source reconcile"
      - alert: SteleSourceOmitsTables
        expr: stele_source_tables_not_followed > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.instance }} does not follow {{ $value }} of its tables"
          action: "Its log names each table, with the cause"
      - alert: SteleSourceTablesPending
        # Longer than a first copy usually takes.
        expr: stele_source_tables_pending > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.instance }} has had tables to copy or reconcile for six hours"
          action: "Its log names the transaction or lock that delays it"
      - alert: SteleSourceReconciled
        # A source can reconcile before its first scrape, and increase() does not count a first sample.
        expr: increase(stele_source_reconciled_rows_total{cause=~"resumed|gap|request"}[1h]) > 0 or (stele_source_reconciled_rows_total{cause=~"resumed|gap|request"} > 0 unless stele_source_reconciled_rows_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "The source {{ $labels.instance }} has recorded differences that it did not stream ({{ $labels.cause }})"
          action: "Check the revisions of the blocks whose context has reconcile"
      - alert: SteleSourceDiffers
        expr: stele_compare_result{result=~"differs|gap"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The comparison of ledger {{ $labels.ledger }} with its database has the result {{ $labels.result }}"
          action: "Keep the log of stele source compare, and find the cause before you reconcile"
      - alert: SteleSourceBypassed
        expr: increase(stele_source_bypasses_total[1h]) > 0 or (stele_source_bypasses_total > 0 unless stele_source_bypasses_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "A table of the source {{ $labels.instance }} was {{ $labels.cause }} outside the stream"
          action: "Its log names the table: check that a known migration is the cause"
      - alert: SteleSourceCompareFailed
        expr: stele_compare_result{result=~"incomplete|failed"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The comparison of ledger {{ $labels.ledger }} with its database has the result {{ $labels.result }}"
          action: "Read the log of stele source compare, and run it again"
      - alert: SteleSourceNotCompared
        expr: time() - stele_compare_equal_timestamp_seconds > 2 * 86400
        # The time is 0 during the first comparison, which its unit ends after six hours.
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "No recent comparison has found ledger {{ $labels.ledger }} equal to its database"
          action: "Look at the timer and the log of stele source compare"
      # The chart's comparisons report by their exit codes, through kube-state-metrics.
      - alert: SteleSourceCompareJobFailed
        expr: kube_cronjob_status_last_schedule_time{cronjob=~".+-source-.+-compare"} > (kube_cronjob_status_last_successful_time or kube_cronjob_created) unless kube_cronjob_status_active > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The last job of {{ $labels.cronjob }} has found a difference, or has failed"
          action: "Keep the log of its pod, and find the cause before you reconcile"
      - alert: SteleSourceCompareJobOverdue
        expr: time() - (kube_cronjob_status_last_successful_time{cronjob=~".+-source-.+-compare"} or kube_cronjob_created{cronjob=~".+-source-.+-compare"}) > 2 * 86400
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "No job of {{ $labels.cronjob }} has succeeded for more than two days"
          action: "Look at the CronJob and the logs of its pods"
