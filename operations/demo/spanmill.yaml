# The settings of `make demo`: those of spanmill without a file, and the processor requests.
metrics_generator:
  traces_storage:
    max_size: 1GiB
overrides:
  defaults:
    metrics_generator:
      processors: [requests, span-metrics, service-graphs, local-blocks]
      max_active_series: 0
