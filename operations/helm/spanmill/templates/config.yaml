# The pods have a checksum of this file, so a change restarts them.
{{- /* `helm template` does not print the notes. */}}
{{- range include "spanmill.warnings" . | splitList "\n" | compact }}
# WARNING: {{ . }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "spanmill.metadata" (list . "" "") }}
data:
  {{- if not (hasKey (include "spanmill.config" . | fromYaml).memberlist "min_generators") }}
  {{- $generator := .Values.generator }}
  {{- $replicas := ternary $generator.autoscaling.minReplicas $generator.replicas ($generator.autoscaling.enabled | default false) }}
  # Sets memberlist.min_generators: more than half of them. It is not in the checksum.
  min-generators: {{ add1 (div (int $replicas) 2) | quote }}
  {{- end }}
  spanmill.yaml: |
    {{- include "spanmill.config" . | nindent 4 }}
