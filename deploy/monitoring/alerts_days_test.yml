# promtool test rules alerts_days_test.yml
# Alerts that take days. With the interval of alerts_test.yml, this would run for most of a minute.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: backups end after one, whose node restarts
    interval: 5m
    input_series:
      - {series: 'stele_job_success_timestamp_seconds{job="stele", instance="n0", kind="backup"}', values: "0x240 72000x12 0x700"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele", instance="n1", kind="backup"}', values: "0x950"}
    alert_rule_test:
      - {alertname: SteleNoBackup, eval_time: 60h, exp_alerts: []}
      - alertname: SteleNoBackup
        eval_time: 70h
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "No job has reported a stored backup for more than a day"
              action: "Look at the backup timer or job, and at stele backup list. If the job succeeds, upgrade its client"
  - name: comparisons end, or never succeed
    interval: 5m
    input_series:
      - {series: 'stele_compare_equal_timestamp_seconds{ledger="shop"}', values: "1x700"}
      - {series: 'stele_compare_equal_timestamp_seconds{ledger="well"}', values: "1x287 86400x287 172800x124"}
      - {series: 'kube_cronjob_created{cronjob="bank-source-shop-compare"}', values: "0x700"}
      - {series: 'kube_cronjob_created{cronjob="bank-source-well-compare"}', values: "0x700"}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="bank-source-well-compare"}', values: "_x288 86400x412"}
      - {series: 'kube_cronjob_created{cronjob="other"}', values: "0x700"}
    alert_rule_test:
      - {alertname: SteleSourceNotCompared, eval_time: 50h, exp_alerts: []}
      - alertname: SteleSourceNotCompared
        eval_time: 56h
        exp_alerts:
          - exp_labels: {severity: warning, ledger: shop}
            exp_annotations:
              summary: "No recent comparison has found ledger shop equal to its database"
              action: "Look at the timer and the log of stele source compare"
      - {alertname: SteleSourceCompareJobOverdue, eval_time: 50h, exp_alerts: []}
      - alertname: SteleSourceCompareJobOverdue
        eval_time: 56h
        exp_alerts:
          - exp_labels: {severity: warning, cronjob: bank-source-shop-compare}
            exp_annotations:
              summary: "No job of bank-source-shop-compare has succeeded for more than two days"
              action: "Look at the CronJob and the logs of its pods"
  - name: a backup counts once it is stored
    interval: 30m
    input_series:
      - {series: 'stele_backup_sent_timestamp_seconds{job="stele/failing"}', values: "0+1800x120"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/failing", kind="backup"}', values: "0x120"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/well", kind="backup"}', values: "0+1800x120"}
    alert_rule_test:
      - alertname: SteleNoBackup
        eval_time: 50h
        exp_alerts:
          - exp_labels: {severity: warning, job: stele/failing}
            exp_annotations:
              summary: "No job has reported a stored backup for more than a day"
              action: "Look at the backup timer or job, and at stele backup list. If the job succeeds, upgrade its client"
  - name: pods vanish or are replaced, and a scrub is off
    interval: 30m
    input_series:
      - {series: 'up{job="stele/a/bank", pod="n0"}', values: "1x2 stale"}
      - {series: 'up{job="receivers-of-stele", pod="r"}', values: "1x2 stale"}
      - {series: 'up{job="sources-of-stele", pod="lost-0"}', values: "1x2 stale"}
      - {series: 'up{job="sources-of-stele", pod="moved-0", instance="a"}', values: "1x2 stale"}
      - {series: 'up{job="sources-of-stele", pod="moved-0", instance="b"}', values: "_x3 1x120"}
      - {series: 'up{job="gateways-of-stele", pod="old"}', values: "1x2 stale"}
      - {series: 'up{job="gateways-of-stele", pod="new"}', values: "_x3 1x120"}
      - {series: 'up{job="other"}', values: "1x2 stale"}
      - {series: 'stele_scrub_enabled{instance="n0"}', values: "0x4"}
      - {series: 'stele_scrub_enabled{instance="n1"}', values: "1x4"}
    alert_rule_test:
      - alertname: SteleScrubOff
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, instance: n0}
            exp_annotations:
              summary: "The scrub of n0 is turned off"
              action: "Remove the setting scrub_rows_per_s, and restart the node"
      - {alertname: SteleJobVanished, eval_time: 1h, exp_alerts: []}
      - alertname: SteleJobVanished
        eval_time: 60h
        exp_alerts:
          - exp_labels: {severity: critical, job: stele/a/bank}
            exp_annotations:
              summary: "Prometheus no longer finds stele/a/bank"
              action: "Look for pods that cannot start. If you removed it on purpose, silence this alert for a week"
          - exp_labels: {severity: critical, job: receivers-of-stele}
            exp_annotations:
              summary: "Prometheus no longer finds receivers-of-stele"
              action: "Look for pods that cannot start. If you removed it on purpose, silence this alert for a week"
          - exp_labels: {severity: critical, job: sources-of-stele, pod: lost-0}
            exp_annotations:
              summary: "Prometheus no longer finds lost-0"
              action: "Look for pods that cannot start. If you removed it on purpose, silence this alert for a week"
