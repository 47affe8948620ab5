# Values for the chart, each with its result: a part of the `error` or of the only `warning`, or what the release `has`.
# A key of `has` is a kind with the suffix of its name, or config, overrides or the role of a pod, and a JSON pointer.
# Every release is also validated for Kubernetes.

eks:
  example: eks
  warning: need no credentials
  has:
    ServiceAccount/metadata/annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::000000000000:role/spanmill"}
    generator/spec/serviceAccountName: traces-spanmill
    generator/metadata/labels/team: observability
    StatefulSet-generator/spec/selector/matchLabels/team: null
    StatefulSet-generator/spec/volumeClaimTemplates/0/metadata: {name: data}
    ServiceMonitor/metadata/labels/team: observability
    ServiceMonitor/spec/endpoints/0/relabelings/0/replacement: spanmill
    PrometheusRule/metadata/labels/release: kube-prometheus-stack
    PrometheusRule/spec/groups/0/rules/0/annotations/summary: "Prometheus cannot scrape {{ $labels.instance }}."
    Service-distributor/spec/type: LoadBalancer
    Service-distributor/metadata/annotations: {service.beta.kubernetes.io/aws-load-balancer-internal: "true"}
    Service-distributor/spec/ports/2: null
    Service-distributor-http/spec/ports/0/port: 3200
    NetworkPolicy-distributor/spec/ingress/0: {ports: [{port: otlp-grpc, protocol: TCP}, {port: otlp-http, protocol: TCP}]}
kafka:
  example: kafka
  has:
    config/distributor/receivers/kafka/traces: {topics: [tempo-traces], encoding: tempo}
    config/distributor/receivers/otlp/protocols/grpc/endpoint: "[::]:4317"
    NetworkPolicy-distributor/spec/policyTypes: [Ingress]
namespaces:
  example: namespaces
  # With `config` among the values, spanmill checks the configuration, and there is no file of credentials here.
  values: {config: {authentication: {file: ""}}}
  has:
    config/multitenancy_enabled: true
    config/distributor/tenant: {from: attribute, attributes: [k8s.namespace.name], id: unassigned}
    config/distributor/receivers/otlp/protocols/grpc/endpoint: "[::]:4317"
kafka with an empty tls block:
  values: {kafka: {brokers: [kafka:9093], tls: {}}, config: {memory_limit: 1GiB}}
  has: {config/distributor/receivers/kafka/tls: {}}
kafka without brokers:
  values: {kafka: {group_id: a}}
  error: kafka needs brokers
kafka with a password:
  values: {kafka: {brokers: [kafka:9093], auth: {sasl: {username: a, password: b}}}}
  error: the setting password has a secret
openshift:
  example: openshift
  values:
    image: {tag: v1, digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000"}
  has:
    generator/spec/securityContext: {runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
    generator/spec/containers/0/image: registry.example.com/spanmill:v1@sha256:0000000000000000000000000000000000000000000000000000000000000000
    generator/spec/containers/0/volumeMounts/3: {name: ca, mountPath: /etc/ca}
homelab:
  example: homelab
  warning: need no credentials
  has:
    distributor/spec/nodeSelector: {kubernetes.io/arch: arm64}
    generator/spec/containers/0/args/3: --log.level=debug
    generator/spec/volumes/2: {name: data, emptyDir: {sizeLimit: 20Gi}}
    StatefulSet-generator/spec/volumeClaimTemplates: null
    Ingress/spec/rules/0/host: spanmill.example.com
    NetworkPolicy-distributor/spec/ingress/1: {ports: [{port: otlp-http}, {port: http}]}
the namespace names the installation:
  has:
    distributor/spec/containers/0/env/4: {name: SPANMILL_INSTALLATION, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    generator/spec/containers/0/env/4/name: SPANMILL_INSTALLATION
    config/memberlist/installation: null
own name of the installation:
  values: {config: {memberlist: {installation: eu-tracing}}}
  has:
    distributor/spec/containers/0/env/4: null
    config/memberlist/installation: eu-tracing
a new cluster waits for most generators:
  values: {generator: {replicas: 4}}
  has:
    ConfigMap/data/min-generators: "3"
    generator/spec/containers/0/env/5: {name: SPANMILL_MIN_GENERATORS_FILE, value: /etc/spanmill/config/min-generators}
own minimum of generators:
  values: {config: {memberlist: {min_generators: 1}}}
  has: {ConfigMap/data/min-generators: null}
check at each sync after the keys are created:
  values: {configCheck: always}
  has:
    Role-keys/metadata/annotations/helm.sh~1hook-weight: "-2"
    ConfigMap-check/metadata/annotations/helm.sh~1hook-weight: "-1"
values-of-a-role:
  values:
    nodeSelector: {pool: all, disk: ssd}
    extraArgs: [--log.level=debug]
    livenessProbe: {periodSeconds: 30}
    serviceAccountName: mine
    distributor: {podDisruptionBudget: {enabled: false}}
    generator:
      nodeSelector: {pool: large}
      extraArgs: [--log.format=logfmt]
      securityContext: {readOnlyRootFilesystem: false}
      podSecurityContext: {runAsUser: 1000680000, fsGroup: ""}
      startupProbe: {exec: {command: [spanmillctl, ready]}}
      initContainers: [{name: prepare, image: "busybox:1"}]
      topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
      podDisruptionBudget: {minAvailable: 60%}
      service: {labels: {team: shop}}
  has:
    distributor/spec/nodeSelector: {pool: all, disk: ssd}
    distributor/spec/serviceAccountName: mine
    distributor/spec/containers/0/securityContext/readOnlyRootFilesystem: true
    generator/spec/nodeSelector: {pool: large, disk: ssd}
    generator/spec/securityContext/runAsUser: 1000680000
    generator/spec/securityContext/fsGroup: null
    generator/spec/initContainers/0/name: prepare
    generator/spec/topologySpreadConstraints/0/topologyKey: rack
    generator/spec/containers/0/args/4: --log.format=logfmt
    generator/spec/containers/0/securityContext/readOnlyRootFilesystem: false
    generator/spec/containers/0/livenessProbe: {periodSeconds: 30, tcpSocket: {port: http}}
    generator/spec/containers/0/startupProbe: {exec: {command: [spanmillctl, ready]}}
    Service-generator/metadata/labels/team: shop
    PodDisruptionBudget-distributor: null
    PodDisruptionBudget-generator/spec/minAvailable: 60%
    PodDisruptionBudget-generator/spec/maxUnavailable: null
further-resources:
  values:
    distributor: {service: {type: NodePort, nodePorts: {otlp-grpc: 30317}, externalTrafficPolicy: Local}}
    networkPolicy: {ingressNamespace: traefik}
    ingress:
      enabled: true
      ingressClassName: traefik
      hosts: [{host: "*.example.com", paths: [{path: /, port: otlp-grpc}, {path: /api}]}]
      tls: [{hosts: ["*.example.com"], secretName: certificate}]
    serviceMonitor: {enabled: true, jobName: traces, interval: 15s, relabelings: [{targetLabel: site, replacement: a}]}
    prometheusRule: {enabled: true, recordingRules: true}
    extraObjects:
      - {apiVersion: v1, kind: ConfigMap, metadata: {name: traces-spanmill-plain}, data: {text: "{{ $value }}"}}
      - "{apiVersion: v1, kind: ConfigMap, metadata: {name: traces-spanmill-template}, data: {text: {{ .Release.Name }} }}"
  warning: need no credentials
  has:
    Service-distributor/spec/ports/0/nodePort: 30317
    Service-distributor/spec/externalTrafficPolicy: Local
    Ingress/spec/ingressClassName: traefik
    Ingress/spec/tls/0/secretName: certificate
    NetworkPolicy-distributor/spec/ingress/1/from/0/namespaceSelector/matchLabels: {kubernetes.io/metadata.name: traefik}
    ServiceMonitor/spec/endpoints/0/interval: 15s
    ServiceMonitor/spec/endpoints/0/relabelings/2/targetLabel: site
    PrometheusRule/spec/groups/0/rules/0/expr: up{job="traces"} == 0
    ConfigMap-plain/data/text: "{{ $value }}"
    ConfigMap-template/data/text: traces

receiver-without-address:
  values:
    distributor: {extraPorts: [{name: zipkin, port: 9411}]}
    config: {distributor: {receivers: {zipkin: {}}}}
  has:
    config/distributor/receivers/zipkin/endpoint: "[::]:9411"
    Service-distributor/spec/ports/2/port: 9411
receivers-of-another-program:
  values:
    config:
      server: {http_listen_port: 3200, http_listen_address: 0.0.0.0}
      distributor:
        receivers:
          otlp: {protocols: {grpc: {}, http: {endpoint: "0.0.0.0:55681"}}}
          jaeger: {protocols: {thrift_compact: {endpoint: ":6831"}}}
      memberlist: {bind_addr: [0.0.0.0]}
  warning: 0.0.0.0 in config.server.http_listen_address, config.distributor.receivers.otlp.protocols.http accepts only IPv4
  has:
    config/server/http_listen_address: 0.0.0.0
    config/memberlist/bind_addr: [0.0.0.0]
    config/distributor/receivers/otlp/protocols: {grpc: {endpoint: "[::]:4317"}, http: {endpoint: "0.0.0.0:55681"}}
    Service-distributor/spec/ports/1/port: 4318
    Service-distributor/spec/ports/2: {name: jaeger-compact, port: 6831, targetPort: jaeger-compact, protocol: UDP}
shared-port-on-ipv4:
  values:
    listenAddress: 0.0.0.0
    config: {distributor: {receivers: {otlp: {protocols: {http: {endpoint: ":4317"}}}}}}
  has:
    config/distributor/receivers/otlp/protocols/http/endpoint: 0.0.0.0:4317
    Service-distributor/spec/ports/1/targetPort: otlp-grpc
receiver-behind-a-sidecar:
  values:
    distributor: {extraContainers: [{name: proxy, image: "proxy:1"}], extraPorts: [{name: proxy, port: 8443}]}
    config: {distributor: {receivers: {otlp: {protocols: {http: {endpoint: "127.0.0.1:4318"}}}}}}
  warning: http listens on loopback
  has:
    distributor/spec/containers/1/name: proxy
    Service-distributor/spec/ports/1/name: proxy
receiver-on-loopback:
  values: {config: {distributor: {receivers: {otlp: {protocols: {http: {endpoint: "127.0.0.1:4318"}}}}}}}
  warning: http listens on loopback
  has:
    Service-distributor/spec/ports/1/name: http
    NetworkPolicy-distributor/spec/ingress/0/ports: [{port: otlp-grpc, protocol: TCP}]
removed-endpoint:
  values: {config: {distributor: {receivers: {otlp: {protocols: {http: null}}}}}}
  warning: http has no endpoint
  has:
    config/distributor/receivers/otlp/protocols/http: null
    NetworkPolicy-distributor/spec/ingress/0/ports: [{port: otlp-grpc, protocol: TCP}]
unpublished-receiver:
  values: {config: {distributor: {receivers: {zipkin: {}}}}}
  warning: zipkin has no endpoint
  has:
    config/distributor/receivers/zipkin: {}
    Service-distributor/spec/ports/2/name: http
    NetworkPolicy-distributor/spec/ingress/0/ports/2: null
endpoint-in-a-variable:
  values: {config: {distributor: {receivers: {zipkin: {endpoint: "${ZIPKIN:-127.0.0.1:9411}"}}}}}
  warning: cannot read the port in config.distributor.receivers.zipkin.endpoint
  has: {Service-distributor/spec/ports/2/name: http}
published-receiver-on-loopback:
  values:
    distributor: {extraPorts: [{name: zipkin, port: 9411}]}
    config: {distributor: {receivers: {zipkin: {endpoint: "localhost:9411"}}}}
  error: zipkin.endpoint is localhost:9411, which no client outside the pod can reach
no-reachable-receiver:
  values: {config: {distributor: {receivers: {otlp: {protocols: {grpc: {endpoint: "localhost:4317"}, http: null}}}}}}
  error: no client outside the pod can reach a receiver
removed-receivers:
  values: {config: {distributor: {receivers: null}}}
  error: no client outside the pod can reach a receiver
api-on-loopback:
  values: {config: {server: {http_listen_address: "::1"}}}
  error: remove config.server.http_listen_address

default-limit:
  has: {overrides/overrides/*/metrics_generator/max_active_series: 1000000}
removed-limit:
  values: {limits: {maxActiveSeries: null}}
  warning: removes the limit of 1000000 series
  has: {overrides/overrides/*: {}}
empty-limits:
  values: {limits: null}
  has: {overrides/overrides/*/metrics_generator/max_active_series: 1000000}
empty-entry-of-all-tenants:
  values: {overrides: {"*": null}}
  has: {overrides/overrides/*/metrics_generator/max_active_series: 1000000}
empty-blocks:
  values:
    multitenancy: true
    plans: {free: {metrics_generator: {processor: null}}, empty: null}
    overrides:
      "*": {metrics_generator: null}
      acme: {ingestion: null, metrics_generator_registry: null, metrics_generator: {ring_size: null}}
      own: {metrics_generator: {remote_write: [{url: "https://own.example.com"}], remote_write_headers: null}}
    config: {overrides: {defaults: {metrics_generator: {processor: null}}}}
  has:
    overrides/plans: {free: {metrics_generator: {processor: {}}}, empty: {}}
    overrides/overrides/*: {metrics_generator: {max_active_series: 1000000}}
    overrides/overrides/acme: {ingestion: {}, metrics_generator_registry: {}, metrics_generator: {ring_size: null}}
    overrides/overrides/own/metrics_generator: {remote_write: [{url: "https://own.example.com"}], remote_write_headers: null}
    config/overrides/defaults/metrics_generator: {processors: [span-metrics, service-graphs], processor: {}}
empty-limit-of-all-tenants:
  values: {overrides: {"*": {metrics_generator: {max_active_series: null}}}}
  warning: has no value, which removes limits.maxActiveSeries
empty-limit-in-config:
  values: {config: {overrides: {defaults: {metrics_generator: {max_active_series: null}}}}}
  warning: in config.overrides has no value, which removes limits.maxActiveSeries
empty-processors-in-config:
  values: {config: {overrides: {defaults: {metrics_generator: {processors: null}}}}}
  warning: removes the chart's span-metrics and service-graphs
limit-with-a-dot:
  values: {limits: {maxActiveSeries: 200.000}}
  warning: If you wrote 200.000, write 200000
limit-of-a-plan-with-a-dot:
  values: {plans: {free: {metrics_generator: {max_active_series: 20.000}}}}
  warning: max_active_series of plans.free is only 20
empty-headers:
  values: {plans: {free: {metrics_generator: {remote_write_headers: null}}}}
  warning: remote_write_headers of plans.free has no value
limit-in-config:
  values: {config: {overrides: {defaults: {metrics_generator: {max_active_series: 5000000}}}}}
  has:
    overrides/overrides/*: {}
    config/overrides/defaults/metrics_generator/max_active_series: 5000000
reused-limit-beside-config:
  values:
    limits: {maxActiveSeries: 1000000}
    config: {overrides: {defaults: {metrics_generator: {max_active_series: 1000}}}}
  error: --set limits.maxActiveSeries=auto
flat-keys-in-config:
  values: {config: {overrides: {metrics_generator_max_active_series: 0, metrics_generator_processors: [host-info]}}}
  has: {overrides/overrides/*: {}, config/overrides/defaults/metrics_generator: null}
limit-in-two-places:
  values: {limits: {rateLimitBytes: 2000000}, config: {overrides: {defaults: {ingestion: {rate_limit_bytes: 5}}}}}
  error: limits.rateLimitBytes is 2000000
destinations-in-two-places:
  values: {config: {metrics_generator: {storage: {remote_write: [{url: "http://mimir/api/v1/push"}]}}}}
  warning: remoteWrite has no effect
annotations-without-an-account:
  values: {serviceAccount: {annotations: {role: writer}}}
  error: need serviceAccount.create
label-of-the-selector:
  values: {commonLabels: {app.kubernetes.io/name: traces}}
  error: remove the label app.kubernetes.io/name
flag-of-the-chart:
  values: {extraArgs: [-target=all]}
  error: remove -target=all from extraArgs
misspelled-security-context:
  values: {podSecurityContext: {runAsUsr: 1}}
  error: runAsUsr
unknown-node-port:
  values: {distributor: {service: {type: NodePort, nodePorts: {zipkin: 30411}}}}
  error: has no port zipkin
ranges-without-a-load-balancer:
  values: {distributor: {service: {loadBalancerSourceRanges: [192.0.2.0/24]}}}
  error: "needs distributor.service.type: LoadBalancer"
