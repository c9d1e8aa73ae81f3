# promtool test rules alerts_checkpoints_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30m
tests:
  - name: saving stops, continues at another node, or is not used; nodes restart
    interval: 30m
    input_series:
      - {series: 'stele_job_success_timestamp_seconds{job="stele/stopped", instance="n0", kind="checkpoints"}', values: "0 1800 1800 stale 0x100"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/stopped", instance="n0", kind="backup"}', values: "0+1800x100"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/well", instance="n0", kind="checkpoints"}', values: "0 1800 0x100"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/well", instance="n1", kind="checkpoints"}', values: "0x3 7200+1800x100"}
      - {series: 'stele_job_success_timestamp_seconds{job="stele/unused", instance="n0", kind="checkpoints"}', values: "0x100"}
    alert_rule_test:
      - {alertname: SteleCheckpointsNotSaved, eval_time: 3h, exp_alerts: []}
      - alertname: SteleCheckpointsNotSaved
        eval_time: 5h
        exp_alerts:
          - exp_labels: {severity: warning, job: stele/stopped}
            exp_annotations:
              summary: "No job has saved the checkpoints of stele/stopped for more than three hours"
              action: "Start the timer or CronJob of stele checkpoint save, and read its log. Exit code 6 is evidence of another history"
      - alertname: SteleCheckpointsNotSaved
        eval_time: 48h
        exp_alerts:
          - exp_labels: {severity: warning, job: stele/stopped}
            exp_annotations:
              summary: "No job has saved the checkpoints of stele/stopped for more than three hours"
              action: "Start the timer or CronJob of stele checkpoint save, and read its log. Exit code 6 is evidence of another history"
  - name: a unit fails from its first run on, and is repaired
    interval: 30m
    input_series:
      - {series: 'node_systemd_unit_state{instance="w1", name="stele-checkpoints.service", state="failed"}', values: "0 1 0 1 0x5"}
      - {series: 'node_systemd_unit_state{instance="well", name="stele-checkpoints.service", state="failed"}', values: "0x9"}
      - {series: 'node_systemd_unit_state{instance="well", name="other.service", state="failed"}', values: "1x9"}
    alert_rule_test:
      - alertname: SteleCheckpointUnitFailed
        eval_time: 1h
        exp_alerts:
          - exp_labels: {severity: warning, instance: w1}
            exp_annotations:
              summary: "stele checkpoint save has failed on w1"
              action: "Read journalctl -u stele-checkpoints. Exit code 6 is evidence of another history"
      - {alertname: SteleCheckpointUnitFailed, eval_time: 3h, exp_alerts: []}
  - name: a CronJob never succeeds, is suspended, works, or belongs to another product
    interval: 30m
    input_series:
      - {series: 'up{job="stele/a/never"}', values: "1x12"}
      - {series: 'up{job="stele/a/suspended"}', values: "1x12"}
      - {series: 'up{job="stele/a/well"}', values: "1x12"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="never-checkpoints"}', values: "0x12"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="suspended-checkpoints"}', values: "0x12"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="well-checkpoints"}', values: "0x12"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="other-checkpoints"}', values: "0x12"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="never-checkpoints"}', values: "0+1800x12"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="suspended-checkpoints"}', values: "60x12"}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="well-checkpoints"}', values: "0+1800x12"}
    alert_rule_test:
      - alertname: SteleJobFailed
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: never-checkpoints}
            exp_annotations:
              summary: "The last job of never-checkpoints has failed"
              action: "Read the log of its pod, and run the job again"
      - {alertname: SteleCheckpointJobOverdue, eval_time: 3h, exp_alerts: []}
      - alertname: SteleCheckpointJobOverdue
        eval_time: 5h
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: never-checkpoints}
            exp_annotations:
              summary: "No job of never-checkpoints has succeeded for more than three hours"
              action: "Look at the CronJob and the logs of its pods. Exit code 6 is evidence of another history"
          - exp_labels: {severity: warning, namespace: a, cronjob: suspended-checkpoints}
            exp_annotations:
              summary: "No job of suspended-checkpoints has succeeded for more than three hours"
              action: "Look at the CronJob and the logs of its pods. Exit code 6 is evidence of another history"
