# The configuration of all nodes of `make cluster`. run.sh sets the variables, and starts each node in its own directory,
# so `..` is the directory of the cluster. For a real cluster, start from config/cluster.yaml.

multitenancy_enabled: true
authentication: {file: ../credentials.yaml}

overrides:
  per_tenant_override_config: ../overrides.yaml
  # By default, usage for invoices is written only once an hour.
  operator_api: {enabled: true, usage_interval: 15s}
  user_configurable_overrides:
    enabled: true
    # Nodes on several machines need a bucket instead.
    client: {backend: local, local: {path: ../store}}
  defaults:
    ingestion: {rate_strategy: global}

metrics_generator:
  registry:
    # Shorter than the default, to see changes sooner.
    collection_interval: 5s
    # Prometheus has no tenants, so this label keeps their series apart.
    inject_tenant_id_as: tenant
  storage:
    remote_write: [{name: prometheus, url: '${SPANMILL_REMOTE_WRITE}', protobuf_message: auto}]
  # The temporary directory may be in memory.
  traces_storage: {max_size: 256MiB}
  ring:
    instance_id: ${SPANMILL_INSTANCE}
    instance_addr: ${SPANMILL_ADDRESS}
    instance_availability_zone: ${SPANMILL_ZONE}
    cluster_seed: ${SPANMILL_CLUSTER_SEED}

server:
  http_listen_address: ${SPANMILL_ADDRESS}
  grpc_listen_address: ${SPANMILL_ADDRESS}
  admin_listen_address: ${SPANMILL_ADDRESS}

distributor:
  receivers:
    otlp:
      protocols:
        grpc: {endpoint: '${SPANMILL_ADDRESS}:4317'}
        http: {endpoint: '${SPANMILL_ADDRESS}:4318'}

memberlist:
  bind_addr: ['${SPANMILL_ADDRESS}']
  join_members: ['${SPANMILL_JOIN}']
  cluster_label: spanmill
  installation: local
  secret_keys: ['${SPANMILL_GOSSIP_KEY}']

node_authentication:
  token: ${SPANMILL_NODE_TOKEN}
