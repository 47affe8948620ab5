{{- $when := .Values.configCheck | default "upgrade" -}}
{{- if and (eq $when "always") (not .Values.existingClusterSecret) -}}
  {{- fail "configCheck: always needs existingClusterSecret, because the check runs before the chart creates a Secret" -}}
{{- end -}}
{{- if or (eq $when "always") (and (eq $when "upgrade") .Release.IsUpgrade) -}}
{{- $name := printf "%s-check" (include "spanmill.name" .) -}}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" -}}

{{- /* The check has the files and variables of a generator, because it also reads those of the destinations. */ -}}
{{- $pod := include "spanmill.pod" (list . "generator") | fromYaml -}}
{{- $container := omit (first $pod.spec.containers) "ports" "readinessProbe" "startupProbe" "livenessProbe" -}}
{{- $_ := set $container "args" (append $container.args "--config.verify") -}}
{{- $_ = set $container "resources" (.Values.distributor.resources | default dict) -}}
{{- $_ = set $container "terminationMessagePolicy" "FallbackToLogsOnError" -}}
{{- $volumes := list (dict "name" "data" "emptyDir" (dict "sizeLimit" "64Mi")) -}}
{{- range $pod.spec.volumes -}}
  {{- if has .name (list "config" "overrides") -}}
    {{- $volumes = append $volumes (dict "name" .name "configMap" (dict "name" $name)) -}}
  {{- else if ne .name "data" -}}
    {{- $volumes = append $volumes . -}}
  {{- end -}}
{{- end -}}
{{- $spec := omit $pod.spec "topologySpreadConstraints" "affinity" -}}
{{- with ($pod.spec.affinity).nodeAffinity }}{{ $_ = set $spec "affinity" (dict "nodeAffinity" .) }}{{ end -}}
{{- /* The chart's ServiceAccount may not exist yet. */ -}}
{{- if (.Values.serviceAccount).create }}{{ $_ = unset $spec "serviceAccountName" }}{{ end -}}
{{- $_ = set $spec "containers" (list $container) -}}
{{- $_ = set $spec "volumes" $volumes -}}
{{- $_ = set $spec "restartPolicy" "Never" -}}
{{- $labels := dict "app.kubernetes.io/name" "spanmill-check" "app.kubernetes.io/component" "check" "sidecar.istio.io/inject" "false" -}}
# The new settings, for the Job that checks them.
apiVersion: v1
kind: ConfigMap
{{ include "spanmill.metadata" (list . "check" "check" (dict "annotations" (merge (dict "helm.sh/hook-weight" "-1") $hook))) }}
data:
  spanmill.yaml: |
    {{- include "spanmill.config" . | nindent 4 }}
  overrides.yaml: |
    {{- include "spanmill.overrides" . | nindent 4 }}
---
# Stops an upgrade with invalid settings before it changes the ConfigMaps, which a restarting pod needs.
apiVersion: batch/v1
kind: Job
{{ include "spanmill.metadata" (list . "check" "check" (dict "annotations" (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook))) }}
spec:
  backoffLimit: 0
  # Below helm's default timeout of five minutes.
  activeDeadlineSeconds: 280
  # A failed Job stays for its log.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # No Service may select this pod, and a mesh's sidecar would keep it from ending.
      labels:
        {{- toYaml (merge $labels $pod.metadata.labels) | nindent 8 }}
      annotations:
        linkerd.io/inject: disabled
    spec:
      {{- toYaml $spec | nindent 6 }}
{{- end }}
