# Prometheus settings for the pods of kubernetes.yaml. Prometheus must be allowed to list and watch pods, and must mount
# the key http-token of the secret headcount at the path below.
rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: headcount
    # The alerting rules need at least one scrape a minute.
    scrape_interval: 15s
    authorization:
      credentials_file: /etc/prometheus/secrets/headcount/http-token
    # This also finds the pods that are not ready, whose metrics say why.
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_container_port_name]
        regex: headcount;http
        action: keep
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      # A pod's address changes when it is replaced, which would hide its restarts.
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
