apiVersion: v2
name: spanmill
description: Turns OpenTelemetry traces into Prometheus metrics for many tenants
type: application
version: 0.4.1-dev
appVersion: 0.4.1-dev
kubeVersion: ">=1.30.0-0"
keywords: [opentelemetry, prometheus, span-metrics, service-graphs]
