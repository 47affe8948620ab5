apiVersion: v1
kind: ConfigMap
metadata:
  name: tempo
  labels: {app.kubernetes.io/name: tempo, "app.kubernetes.io/version": "2.10.8"}
  annotations:
    checksum/config: 01e45
    created: 2024-01-02
data:
  overrides.yaml: |
    overrides:
      "*":
        metrics_generator:
          processors: [span-metrics]
  tempo.yaml: |-
    server:
      http_listen_port: 3200
immutable: false
