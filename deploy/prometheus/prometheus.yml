# Prometheus for two proxies on this machine (docs/guides/deploy.md). For other proxies, change the
# targets. If the admin listener requires a token, add `authorization: { credentials_file: … }` to the job.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # The alerts use this name.
  - job_name: everlock
    static_configs:
      - targets: ["127.0.0.1:9081", "127.0.0.1:9082"]
