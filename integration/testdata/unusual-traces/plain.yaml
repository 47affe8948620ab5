overrides: {defaults: {metrics_generator: {compatibility: tempo, processors: [service-graphs]}}}
