# Scrapes the nodes of docs/operate/install.md. The token belongs to a principal with the role auditor on the cluster:
# stele token create prometheus --output prometheus.token; stele grant add prometheus auditor
rule_files: [alerts.yml]
scrape_configs:
  - job_name: stele
    scheme: https
    scrape_interval: 15s
    tls_config: {ca_file: /etc/prometheus/stele-ca.pem}
    authorization: {credentials_file: /etc/prometheus/stele.token}
    static_configs:
      - targets: ["10.0.1.11:7400", "10.0.1.12:7400", "10.0.1.13:7400"]
  # The addresses that sinks have in --metrics-listen.
  - job_name: sinks-of-stele
    static_configs:
      - targets: []
  # The same for sources.
  - job_name: sources-of-stele
    # At a gap, a source waits 20 seconds for a last scrape.
    scrape_interval: 15s
    static_configs:
      - targets: []
  # The same for `stele gateway postgres`.
  - job_name: gateways-of-stele
    static_configs:
      - targets: []
  # The same for `stele gateway logs`.
  - job_name: receivers-of-stele
    static_configs:
      - targets: []
