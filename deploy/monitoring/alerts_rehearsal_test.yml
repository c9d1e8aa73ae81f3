# promtool test rules alerts_rehearsal_test.yml
rule_files: [alerts.yml]
evaluation_interval: 6h
tests:
  - name: a timer works, stops passing, never passes, passes late, or loses its host
    interval: 6h
    input_series:
      - {series: 'stele_rehearsal_passed_timestamp_seconds{instance="well"}', values: "0+21600x40"}
      - {series: 'stele_rehearsal_passed_timestamp_seconds{instance="stopped"}', values: "0x40"}
      - {series: 'stele_rehearsal_first_run_timestamp_seconds{instance="never"}', values: "0x40"}
      - {series: 'stele_rehearsal_first_run_timestamp_seconds{instance="late"}', values: "0x19 stale"}
      - {series: 'stele_rehearsal_passed_timestamp_seconds{instance="late"}', values: "_x20 432000+21600x20"}
      - {series: 'stele_rehearsal_passed_timestamp_seconds{instance="lost"}', values: "0 stale"}
    alert_rule_test:
      - {alertname: SteleRehearsalOverdue, eval_time: 1h, exp_alerts: []}
      - alertname: SteleRehearsalOverdue
        eval_time: 7d12h
        exp_alerts:
          - exp_labels: {severity: warning, instance: stopped}
            exp_annotations:
              summary: "No rehearsal of a restore has passed on stopped for two hours"
              action: &overdue "Start the timer or CronJob, and read its log (docs/runbooks/rehearsal.md)"
          - exp_labels: {severity: warning, instance: never}
            exp_annotations:
              summary: "No rehearsal of a restore has passed on never for two hours"
              action: *overdue
          - exp_labels: {severity: warning, instance: lost}
            exp_annotations:
              summary: "No rehearsal of a restore has passed on lost for two hours"
              action: *overdue
  - name: a CronJob never succeeds, is suspended, works, rotates a series, or belongs to another product
    interval: 6h
    input_series:
      - {series: 'up{job="stele/a/never"}', values: "1x40"}
      - {series: 'up{job="stele/a/suspended"}', values: "1x40"}
      - {series: 'up{job="stele/a/well"}', values: "1x40"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="never-rehearsal"}', values: "0x40"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="suspended-rehearsal"}', values: "0x40"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="well-rehearsal"}', values: "0x40"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="well-rotate-rehearsal"}', values: "0x40"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="other-rehearsal"}', values: "0x40"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="never-rehearsal"}', values: "0+21600x40"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="suspended-rehearsal"}', values: "60x40"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="well-rehearsal"}', values: "0+21600x40"}
    alert_rule_test:
      - alertname: SteleJobFailed
        eval_time: 1d
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: never-rehearsal}
            exp_annotations:
              summary: "The last job of never-rehearsal has failed"
              action: "Read the log of its pod, and run the job again"
      - {alertname: SteleRehearsalOverdue, eval_time: 1h, exp_alerts: []}
      - alertname: SteleRehearsalOverdue
        eval_time: 7d12h
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: never-rehearsal}
            exp_annotations:
              summary: "No rehearsal of a restore has passed on never-rehearsal for two hours"
              action: *overdue
          - exp_labels: {severity: warning, namespace: a, cronjob: suspended-rehearsal}
            exp_annotations:
              summary: "No rehearsal of a restore has passed on suspended-rehearsal for two hours"
              action: *overdue
  - name: a unit fails before it can write its metric, and is repaired
    interval: 6h
    input_series:
      - {series: 'node_systemd_unit_state{instance="w1", name="stele-rehearsal.service", state="failed"}', values: "0 1 1 0 0"}
      - {series: 'node_systemd_unit_state{instance="well", name="stele-rehearsal.service", state="failed"}', values: "0x4"}
      - {series: 'node_systemd_unit_state{instance="well", name="other.service", state="failed"}', values: "1x4"}
    alert_rule_test:
      - alertname: SteleRehearsalFailed
        eval_time: 12h
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "A rehearsal or whole check has failed on w1"
              action: "Read journalctl -u stele-rehearsal -u stele-whole-check. Exit code 1 means damaged or forged data (docs/runbooks/rehearsal.md)"
      - {alertname: SteleRehearsalFailed, eval_time: 1d, exp_alerts: []}
  - name: a whole check passes every week, or has stopped
    interval: 6h
    input_series:
      - {series: 'stele_rehearsal_whole_passed_timestamp_seconds{instance="well"}', values: "0x27 604800x27 1209600x27"}
      - {series: 'stele_rehearsal_whole_first_run_timestamp_seconds{instance="never"}', values: "0x80"}
      - {series: 'up{job="stele/a/bank"}', values: "1x80"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="bank-whole"}', values: "0x80"}
    alert_rule_test:
      - {alertname: SteleWholeCheckOverdue, eval_time: 14d, exp_alerts: []}
      - alertname: SteleWholeCheckOverdue
        eval_time: 14d12h
        exp_alerts:
          - exp_labels: {severity: warning, instance: never}
            exp_annotations:
              summary: "No whole check of the backups has passed on never for two weeks"
              action: *overdue
          - exp_labels: {severity: warning, namespace: a, cronjob: bank-whole}
            exp_annotations:
              summary: "No whole check of the backups has passed on bank-whole for two weeks"
              action: *overdue
