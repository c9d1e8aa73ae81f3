# promtool test rules alerts_source_test.yml
# The tables of sources, and their comparisons.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: a first copy and a short loss of a key raise no alert
    interval: 5m
    input_series:
      - {series: 'stele_source_tables_not_followed{instance="shop"}', values: "2x100"}
      - {series: 'stele_source_tables_not_followed{instance="well"}', values: "0x10 1x5 0x85"}
      - {series: 'stele_source_tables_pending{instance="shop"}', values: "1x100"}
      - {series: 'stele_source_tables_pending{instance="well"}', values: "60-1x60 0x10 1 0x30"}
    alert_rule_test:
      - alertname: SteleSourceOmitsTables
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, instance: shop}
            exp_annotations:
              summary: "The source shop does not follow 2 of its tables"
              action: "Its log names each table, with the cause"
      - {alertname: SteleSourceTablesPending, eval_time: 4h, exp_alerts: []}
      - alertname: SteleSourceTablesPending
        eval_time: 6h
        exp_alerts:
          - exp_labels: {severity: warning, instance: shop}
            exp_annotations:
              summary: "The source shop has had tables to copy or reconcile for six hours"
              action: "Its log names the transaction or lock that delays it"
  - name: differences count also before the first scrape, and not after a copy or a schema change
    interval: 5m
    input_series:
      - {series: 'stele_source_reconciled_rows_total{instance="shop", cause="copy"}', values: "5000+5000x60"}
      - {series: 'stele_source_reconciled_rows_total{instance="shop", cause="schema"}', values: "0+100x60"}
      - {series: 'stele_source_reconciled_rows_total{instance="shop", cause="resumed"}', values: "3x60"}
      - {series: 'stele_source_reconciled_rows_total{instance="shop", cause="gap"}', values: "0x30 1x30"}
      - {series: 'stele_source_reconciled_rows_total{instance="shop", cause="request"}', values: "0x60"}
    alert_rule_test:
      - alertname: SteleSourceReconciled
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: shop, cause: resumed}
            exp_annotations:
              summary: "The source shop has recorded differences that it did not stream (resumed)"
              action: "Check the revisions of the blocks whose context has reconcile"
      - {alertname: SteleSourceReconciled, eval_time: 2h, exp_alerts: []}
      - alertname: SteleSourceReconciled
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, instance: shop, cause: gap}
            exp_annotations:
              summary: "The source shop has recorded differences that it did not stream (gap)"
              action: "Check the revisions of the blocks whose context has reconcile"
      - {alertname: SteleSourceReconciled, eval_time: 4h, exp_alerts: []}
  - name: a comparison is equal, differs, fails, and is equal again
    interval: 5m
    input_series:
      - {series: 'stele_compare_result{ledger="shop", result="equal"}', values: "1 0 0 1"}
      - {series: 'stele_compare_result{ledger="shop", result="differs"}', values: "0 1 0 0"}
      - {series: 'stele_compare_result{ledger="shop", result="failed"}', values: "0 0 1 0"}
    alert_rule_test:
      - alertname: SteleSourceDiffers
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, ledger: shop, result: differs}
            exp_annotations:
              summary: "The comparison of ledger shop with its database has the result differs"
              action: "Keep the log of stele source compare, and find the cause before you reconcile"
      - alertname: SteleSourceCompareFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, ledger: shop, result: failed}
            exp_annotations:
              summary: "The comparison of ledger shop with its database has the result failed"
              action: "Read the log of stele source compare, and run it again"
      - {alertname: SteleSourceDiffers, eval_time: 15m, exp_alerts: []}
      - {alertname: SteleSourceCompareFailed, eval_time: 15m, exp_alerts: []}
  - name: a job runs, fails, and is repeated
    interval: 5m
    input_series:
      - {series: 'kube_cronjob_created{cronjob="bank-source-shop-compare"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="bank-source-shop-compare"}', values: "1x11 3600x8"}
      - {series: 'kube_cronjob_status_active{cronjob="bank-source-shop-compare"}', values: "1x3 0x16"}
      - {series: 'kube_cronjob_status_last_successful_time{cronjob="bank-source-shop-compare"}', values: "_x8 2400x12"}
      - {series: 'kube_cronjob_created{cronjob="other"}', values: "0x20"}
      - {series: 'kube_cronjob_status_last_schedule_time{cronjob="other"}', values: "1x20"}
    alert_rule_test:
      - {alertname: SteleSourceCompareJobFailed, eval_time: 15m, exp_alerts: []}
      - alertname: SteleSourceCompareJobFailed
        eval_time: 30m
        exp_alerts: &failed
          - exp_labels: {severity: critical, cronjob: bank-source-shop-compare}
            exp_annotations:
              summary: "The last job of bank-source-shop-compare has found a difference, or has failed"
              action: "Keep the log of its pod, and find the cause before you reconcile"
      - {alertname: SteleSourceCompareJobFailed, eval_time: 50m, exp_alerts: []}
      - {alertname: SteleSourceCompareJobFailed, eval_time: 70m, exp_alerts: *failed}
  - name: a resumption alerts without differences
    interval: 5m
    input_series:
      - {series: 'stele_source_bypasses_total{instance="shop", cause="resumed"}', values: "1x60"}
      - {series: 'stele_source_bypasses_total{instance="shop", cause="rewritten"}', values: "0x60"}
    alert_rule_test:
      - alertname: SteleSourceBypassed
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, instance: shop, cause: resumed}
            exp_annotations:
              summary: "A table of the source shop was resumed outside the stream"
              action: "Its log names the table: check that a known migration is the cause"
      - {alertname: SteleSourceBypassed, eval_time: 2h, exp_alerts: []}
