# The alert on the problems of your services, for rule_files of Prometheus. It needs the processor `problems`.
# docs/concepts/problems.md explains the rule.
groups:
  - name: services
    rules:
      - alert: ServiceProblem
        expr: max by (tenant, environment, service) (traces_problem) == 1
        for: 2m
        keep_firing_for: 10m
        annotations:
          summary: '{{ or $labels.service "everything" }} has a problem{{ with $labels.environment }} in {{ . }}{{ end }}'
