# A tenant for each namespace, from one Collector (docs/operators/tenant-from-attribute.md). The Secret spanmill-credentials
# has the file credentials.yaml, in which the Collector has `tenants: "*"` and `roles: [write]`.
multitenancy: true
secretFiles: [spanmill-credentials]
limits: {maxActiveSeries: 20000}
config:
  authentication: {file: /etc/spanmill/secrets/spanmill-credentials/credentials.yaml}
  detailed_tenant_metrics: false
  distributor:
    tenant: {from: attribute, attributes: [k8s.namespace.name], id: unassigned}
  metrics_generator:
    registry: {inject_tenant_id_as: tenant}
