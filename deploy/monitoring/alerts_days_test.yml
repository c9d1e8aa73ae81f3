# promtool test rules alerts_days_test.yml
# Alerts that take days. With the interval of alerts_test.yml, this would run for most of a minute.
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: backups end after one, whose node restarts
    interval: 5m
    input_series:
      - {series: 'stele_backup_sent_timestamp_seconds{job="stele", instance="n0"}', values: "0x240 72000x12 0x700"}
      - {series: 'stele_backup_sent_timestamp_seconds{job="stele", instance="n1"}', values: "0x950"}
    alert_rule_test:
      - {alertname: SteleNoBackup, eval_time: 60h, exp_alerts: []}
      - alertname: SteleNoBackup
        eval_time: 70h
        exp_alerts:
          - exp_labels: {severity: warning, job: stele}
            exp_annotations:
              summary: "No node has sent a backup for more than a day"
              action: "Look at the backup timer or job, and at stele backup list"
