# What Prometheus needs to know of a cluster. Put your nodes' addresses in.
# Add job-alerts.yaml if you export the metrics of "fencepost jobs".
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: fencepost
    static_configs:
      - targets: ["10.0.0.1:7001", "10.0.0.2:7001", "10.0.0.3:7001"]
    # With permissions (umask 077; fencepost auth add prometheus > prometheus.token):
    # authorization: {credentials_file: /etc/prometheus/prometheus.token}
    # With TLS; the certificate only if clients need one:
    # scheme: https
    # tls_config: {ca_file: api-ca.crt, cert_file: api-prometheus.crt, key_file: api-prometheus.key}
