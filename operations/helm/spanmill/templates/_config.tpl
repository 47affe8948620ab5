{{/* The configuration file before .Values.config is merged into it. */}}
{{- define "spanmill.baseConfig" -}}
{{- $address := include "spanmill.listenAddress" . -}}
{{- $host := replace "::" "[::]" $address -}}
# The configuration of all nodes; --target selects their role. config/cluster.yaml explains the settings.
# POD_NAME, POD_IP, ZONE and SHUTDOWN_DELAY come from the pod, other variables from the Secret
# {{ include "spanmill.clusterSecret" . }}.

server:
  http_listen_address: {{ toYaml $address }}
  http_listen_port: 3200
  grpc_listen_address: {{ toYaml $address }}
  grpc_listen_port: 9095
  # Reachable with kubectl exec and kubectl port-forward.
  admin_listen_address: 127.0.0.1
  admin_listen_port: 3201
  log_format: json

multitenancy_enabled: {{ .Values.multitenancy }}

# Replaces a preStop hook that sleeps: /ready fails, and spans are still accepted until all Kubernetes nodes
# have noticed. Together with shutdown_deadline it must be below terminationGracePeriodSeconds.
shutdown_delay: ${SHUTDOWN_DELAY}
shutdown_deadline: 30s

storage:
  path: /var/lib/spanmill

memberlist:
  bind_addr: ['${POD_IP}']
  bind_port: 7946
  advertise_addr: '${POD_IP}'
  # The headless service returns the addresses of all pods. It is resolved again every 10 seconds.
  join_members: ['{{ include "spanmill.name" . }}-gossip:7946']
  cluster_label: {{ include "spanmill.name" . }}
  secret_keys: ['${SPANMILL_GOSSIP_KEY}']

node_authentication:
  token: '${SPANMILL_NODE_TOKEN}'

distributor:
  receivers:
    otlp:
      protocols:
        grpc:
          endpoint: '{{ $host }}:4317'
        http:
          endpoint: '{{ $host }}:4318'
    {{- with .Values.kafka }}
    {{- if not .brokers }}{{ fail "kafka needs brokers, such as [kafka.kafka.svc:9092]" }}{{ end }}
    kafka:
      {{- include "spanmill.yaml" . | nindent 6 }}
    {{- end }}

metrics_generator:
  ring:
    # A restarted generator keeps its name and volume, and continues its series.
    instance_id: ${POD_NAME}
    instance_addr: '${POD_IP}'
    instance_availability_zone: '${ZONE}'
    cluster_seed: '${SPANMILL_CLUSTER_SEED}'
  storage:
    remote_write:
      {{- include "spanmill.yaml" (.Values.remoteWrite | default list) | nindent 6 }}
    spool:
      # Half of the volume.
      max_size: {{ include "spanmill.halfOf" .Values.generator.persistence.size }}

overrides:
  defaults:
    ingestion:
      rate_strategy: global
    metrics_generator:
      processors: [span-metrics, service-graphs]
  per_tenant_override_config: /etc/spanmill/overrides/overrides.yaml
  per_tenant_override_period: 10s
{{- end }}

{{/* The configuration file. */}}
{{- define "spanmill.config" -}}
{{- $text := include "spanmill.baseConfig" . -}}
{{- with .Values.config -}}
  {{- $base := fromYaml $text -}}
  {{- $config := fromYaml $text -}}
  {{- /* spanmill rejects a setting that is there both as a flat key of Tempo and as a nested one. */ -}}
  {{- range $block, $key := dict "ingestion" "rate_strategy" "metrics_generator" "processors" -}}
    {{- if include "spanmill.tenantDefault" (list $.Values.config.overrides $block $key) -}}
      {{- $_ := unset $config.overrides.defaults $block -}}
    {{- end -}}
  {{- end -}}
  {{- $own := deepCopy . -}}
  {{- include "spanmill.fillEmptyBlocks" (list $own.overrides "") -}}
  {{- include "spanmill.fillEmptyBlocks" (list ($own.overrides).defaults "") -}}
  {{- include "spanmill.mergeConfig" (list $config $own) -}}
  {{- range $path := list "server.http_listen_port" "server.grpc_listen_port" "memberlist.bind_port" "storage.path" "overrides.per_tenant_override_config" -}}
    {{- $keys := splitList "." $path -}}
    {{- if ne (index $config (first $keys) (last $keys) | toString) (index $base (first $keys) (last $keys) | toString) -}}
      {{- fail (printf "remove config.%s: the ports and volumes of the pods depend on the chart's value" $path) -}}
    {{- end -}}
  {{- end -}}
  {{- include "spanmill.openListeners" (list $ $config) -}}
  {{- $text = include "spanmill.yaml" $config -}}
{{- end -}}
{{- $text -}}
{{- end }}

{{/*
Merges the second configuration into the first. A block that is null keeps the chart's settings, except on the way to
a receiver: there it removes the chart's endpoint, which closes the port.
*/}}
{{- define "spanmill.mergeConfig" -}}
{{- $target := first . -}}
{{- range $key, $value := last . -}}
  {{- $closes := and (kindIs "invalid" $value) (has $key (list "distributor" "receivers" "otlp" "protocols" "grpc" "http")) -}}
  {{- if and (kindIs "map" (get $target $key)) (not $closes) -}}
    {{- include "spanmill.mergeConfig" (list (get $target $key) ($value | default dict)) -}}
  {{- else -}}
    {{- $_ := set $target $key $value -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
Gives the blocks of a tenant's settings that are null the value {}, which changes nothing. Helm reads a block with nothing
below it as null, for which spanmill would remove all inherited settings. Takes a block and the start of its flat keys.
remote_write_headers stays null: that may be all that keeps an inherited key from a tenant's own server.
*/}}
{{- define "spanmill.fillEmptyBlocks" -}}
{{- $block := first . -}}
{{- $prefix := last . -}}
{{- $blocks := list "ingestion" "cost_attribution" "cost_attribution_dimensions" "metrics_generator" -}}
{{- range list "failures" "registry" "registry_external_labels" "processor" -}}
  {{- $blocks = append $blocks (print "metrics_generator_" .) -}}
{{- end -}}
{{- range list "host_info" "local_blocks" "requests" "requests_dimension_defaults" "service_graphs" "span_metrics" "span_metrics_events" "span_metrics_dimension_defaults" "span_metrics_intrinsic_dimensions" -}}
  {{- $blocks = append $blocks (print "metrics_generator_processor_" .) -}}
{{- end -}}
{{- range $key, $value := $block -}}
  {{- if not (has (print $prefix $key) $blocks) -}}
  {{- else if kindIs "invalid" $value -}}
    {{- $_ := set $block $key dict -}}
  {{- else if kindIs "map" $value -}}
    {{- include "spanmill.fillEmptyBlocks" (list $value (print $prefix $key "_")) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* A setting of all tenants as JSON, or nothing. Takes overrides in the flat or nested format, a block and a key. */}}
{{- define "spanmill.tenantDefault" -}}
{{- $overrides := first . | default dict -}}
{{- $defaults := $overrides.defaults | default dict -}}
{{- $flat := join "_" (rest .) -}}
{{- $nested := get $defaults (index . 1) | default dict -}}
{{- if hasKey $nested (last .) }}{{ get $nested (last .) | toJson }}
{{- else if hasKey $defaults $flat }}{{ get $defaults $flat | toJson }}
{{- else if hasKey $overrides $flat }}{{ get $overrides $flat | toJson }}{{ end -}}
{{- end }}

{{/* The value limits as JSON. If it has nothing below it, Helm removes it together with its defaults. */}}
{{- define "spanmill.limits" -}}
{{- ternary .Values.limits (dict "maxActiveSeries" "auto") (kindIs "map" .Values.limits) | toJson -}}
{{- end }}

{{/* The runtime file: the limits as the entry of all tenants, and the overrides above them. */}}
{{- define "spanmill.overrides" -}}
{{- $limits := include "spanmill.limits" . | fromJson -}}
{{- $overrides := deepCopy (.Values.overrides | default dict) -}}
{{- $plans := deepCopy (.Values.plans | default dict) -}}
{{- range $layers := list $overrides $plans -}}
  {{- range $name, $layer := $layers -}}
    {{- if not $layer }}{{ $_ := set $layers $name dict }}{{ end -}}
    {{- include "spanmill.fillEmptyBlocks" (list $layer "") -}}
  {{- end -}}
{{- end -}}
{{- $ofAll := get $overrides "*" | default dict -}}
{{- $all := dict -}}
{{- range $key, $path := dict "maxActiveSeries" "metrics_generator.max_active_series" "rateLimitBytes" "ingestion.rate_limit_bytes" "burstSizeBytes" "ingestion.burst_size_bytes" -}}
  {{- $keys := splitList "." $path -}}
  {{- $limit := index $limits $key -}}
  {{- $inConfig := include "spanmill.tenantDefault" (prepend $keys ($.Values.config).overrides) -}}
  {{- $isAuto := kindIs "string" $limit -}}
  {{- if not (or (kindIs "invalid" $limit) (and $isAuto $inConfig) (hasKey $ofAll (join "_" $keys))) -}}
    {{- if and $inConfig (ne $inConfig (toJson $limit)) -}}
      {{- $reset := ternary "auto" "null" (eq $key "maxActiveSeries") -}}
      {{- fail (printf "limits.%s is %s, so %s: %s in config.overrides would have no effect: remove one. With --reuse-values, add --set limits.%s=%s to use the limit in config" $key (toJson $limit) (last $keys) $inConfig $key $reset) -}}
    {{- end -}}
    {{- $all = mergeOverwrite $all (dict (first $keys) (dict (last $keys) (ternary 1000000 $limit $isAuto))) -}}
  {{- end -}}
{{- end -}}
{{- $file := dict "overrides" (mergeOverwrite (dict "*" $all) $overrides) -}}
{{- with $plans }}{{ $_ := set $file "plans" . }}{{ end -}}
# Settings per tenant, applied without a restart. config/overrides.example.yaml has examples.
{{ include "spanmill.yaml" $file }}
{{- end }}

{{/*
Formats settings as YAML. toYaml writes large numbers with all their digits, but leaves out the quotes around
${NAME}, without which a value such as "a #b" would be cut.
*/}}
{{- define "spanmill.yaml" -}}
{{- include "spanmill.rejectSecrets" . -}}
{{- regexReplaceAll `(?m)(: |- )(\$\{[^}'\n]*\})$` (toYaml .) "${1}'${2}'" -}}
{{- end }}

{{/* Fails if settings contain a secret, because they are written to a ConfigMap. */}}
{{- define "spanmill.rejectSecrets" -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- if and (has (kindOf $value) (list "string" "float64" "int64")) $value (not (contains "${" (toString $value))) -}}
      {{- $isSecret := has (lower $key) (list "password" "bearer_token" "credentials" "authorization" "client_secret" "secret_key" "session_token" "storage_account_key" "token" "other_token" "cluster_seed" "secret_keys" "secrets") -}}
      {{- if or $isSecret (contains "PRIVATE KEY" (toString $value)) (and (hasSuffix "url" $key) (regexMatch "^[a-z0-9]+://[^/@]*:[^/@]+@" (toString $value))) -}}
        {{- fail (printf "the setting %s has a secret, which would be readable in a ConfigMap. Put it into a Secret, and either list that in secretFiles and use a setting such as password_file, or list it in extraEnvFrom and write ${NAME}" $key) -}}
      {{- end -}}
    {{- end -}}
    {{- if and (has $key (list "secret_keys" "secrets")) (kindIs "slice" $value) -}}
      {{- range $value }}{{ include "spanmill.rejectSecrets" (dict $key .) }}{{ end -}}
    {{- end -}}
    {{- include "spanmill.rejectSecrets" $value -}}
  {{- end -}}
{{- else if kindIs "slice" . -}}
  {{- range . }}{{ include "spanmill.rejectSecrets" . }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Converts the size of a volume, such as 20Gi, to half of it in spanmill's notation. */}}
{{- define "spanmill.halfOf" -}}
{{- $unit := get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[MGT]i$" .) -}}
{{- $half := div (mul (regexFind "^[0-9]+" . | atoi) $unit) 2 -}}
{{- if mod $half 1024 }}{{ $half }}MiB{{ else }}{{ div $half 1024 }}GiB{{ end -}}
{{- end }}
