# The plans and tenants of `make cluster`. The nodes read the copy in the cluster's directory, also when it changes.

plans:
  free:
    metrics_generator:
      processors: [span-metrics, service-graphs]
      allowed_processors: [span-metrics, service-graphs]
      max_active_series: 5000
  pro:
    metrics_generator:
      # local-blocks stores traces, so only this plan can search them.
      processors: [requests, span-metrics, service-graphs, local-blocks]
      max_active_series: 100000

overrides:
  "*": {plan: free}
  acme: {plan: pro}
