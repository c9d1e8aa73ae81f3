# promtool test rules alerts_jobs_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: jobs run every ten minutes, and all fail or all pass
    interval: 1m
    input_series:
      - {series: 'up{job="stele/a/bad"}', values: "1x29"}
      - {series: 'up{job="stele/a/well"}', values: "1x29"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="bad-rehearsal"}', values: "0x29"}
      - {series: 'kube_cronjob_created{namespace="a", cronjob="well-rehearsal"}', values: "0x29"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="bad-rehearsal"}', values: &starts "1x9 600x9 1200x9"}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="well-rehearsal"}', values: *starts}
      - {series: 'kube_cronjob_status_active{namespace="a", cronjob="bad-rehearsal"}', values: &active "1x2 0x6 1x2 0x6 1x2 0x6"}
      - {series: 'kube_cronjob_status_active{namespace="a", cronjob="well-rehearsal"}', values: *active}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="well-rehearsal"}', values: "_x3 180x9 780x9 1380x6"}
    alert_rule_test:
      - alertname: SteleJobFailed
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cronjob: bad-rehearsal}
            exp_annotations:
              summary: "The last job of bad-rehearsal has failed"
              action: "Read the log of its pod, and run the job again"
