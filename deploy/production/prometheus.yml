# /etc/prometheus/prometheus.yml, with addresses from generate.sh. Paths are relative to this file.
global:
  scrape_interval: 10s
  evaluation_interval: 10s

# Prometheus only evaluates the rules. Alertmanager sends the notifications.
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

rule_files: [ticketing-alerts.yml]

scrape_configs:
  # The rules need one job per cluster, with a name that starts with `ticketing`.
  - job_name: ticketing
    scheme: https
    tls_config:
      ca_file: ticketing-ca.pem
    basic_auth:
      username: prometheus
      password_file: ticketing-admin-secret
    static_configs:
      - targets: [{{targets}}]
