# One file for all nodes of a cluster. Distributors receive spans, generators turn them into metrics.
# --target selects the role; environment variables have what differs between nodes:
#
#     export SPANMILL_INSTALLATION=production  SPANMILL_JOIN=10.0.0.4,10.0.0.5,10.0.0.6
#     export SPANMILL_GOSSIP_KEY=...  SPANMILL_CLUSTER_SEED=...  SPANMILL_NODE_TOKEN=...
#     SPANMILL_ADDRESS=10.0.0.5 spanmill --target=generator \
#         --config.file=cluster.yaml --config.expand-env
#
# | Variable              | The same on all nodes                                          |
# |-----------------------|----------------------------------------------------------------|
# | SPANMILL_INSTALLATION | a name that no other cluster has; choose it once, and keep it  |
# | SPANMILL_JOIN         | names or addresses of some nodes, separated by commas          |
# | SPANMILL_GOSSIP_KEY   | encrypts gossip: openssl rand -base64 32                       |
# | SPANMILL_CLUSTER_SEED | key for hashing trace ids: openssl rand -hex 32                |
# | SPANMILL_NODE_TOKEN   | authenticates nodes to each other: openssl rand -hex 32        |
# | SPANMILL_REMOTE_WRITE | URL of the remote-write destination                            |
#
# | Variable                | Different on each node                                       |
# |-------------------------|--------------------------------------------------------------|
# | SPANMILL_ADDRESS        | address to listen on, at which other nodes reach this one    |
# | SPANMILL_INSTANCE       | name of the node; default: the host name                     |
# | SPANMILL_ZONE           | availability zone; may be empty                              |
# | SPANMILL_DATA           | data directory                                               |
# | SPANMILL_ADMIN_ADDRESS  | address of the admin pages; default: loopback                |
# | SPANMILL_SHUTDOWN_DELAY | how long to accept spans after SIGTERM; default: 0s          |
#
# Keys, units and defaults are those of Grafana Tempo 2.10. docs/operators/cluster.md explains how a
# cluster works. To try one on this machine, run `make cluster`.

server:
  http_listen_address: ${SPANMILL_ADDRESS:127.0.0.1}
  http_listen_port: 3200
  # Generators receive spans from distributors here.
  grpc_listen_address: ${SPANMILL_ADDRESS:127.0.0.1}
  grpc_listen_port: 9095
  # Without `authentication`, everyone who can connect to this port is trusted: keep it on loopback.
  admin_listen_address: ${SPANMILL_ADMIN_ADDRESS:127.0.0.1}
  admin_listen_port: 3201
  log_level: info

# With true, every request must name its tenant in the header X-Scope-OrgID.
multitenancy_enabled: false

# After SIGTERM, /ready fails at once, but spans are accepted for this long, so that load balancers can
# turn to other distributors. Generators need no delay, because distributors learn of the stop by gossip.
shutdown_delay: ${SPANMILL_SHUTDOWN_DELAY:0s}
shutdown_deadline: 30s

storage:
  # One directory per node. Keep it over restarts: it has undelivered samples and the node's place in
  # the ring (node.json).
  path: ${SPANMILL_DATA:./data}

memberlist:
  # Gossip, over UDP. Distributors take part, too.
  bind_addr: ['${SPANMILL_ADDRESS:127.0.0.1}']
  bind_port: 7946
  # Address for other nodes, if it differs from bind_addr.
  # advertise_addr: 10.0.0.5
  # A few nodes are enough, and they may start later. DNS names are resolved again every 10 seconds.
  join_members: ['${SPANMILL_JOIN:127.0.0.1:7946}']
  # A generator is ready when another node responds. Set this on a first node that has to be ready alone.
  # bootstrap: true
  # More than half of the generators. Those with empty disks then wait for the others after a stop of all.
  # min_generators: 2
  # Clusters with different labels never mix.
  cluster_label: spanmill
  # Nodes with the same name reunite, even if those with empty disks have started first.
  # SPANMILL_INSTALLATION overrides this key. Set one of them.
  # installation: production
  # The first key encrypts, all decrypt. To change the key, restart all nodes with [old, new], then with
  # [new, old], then with [new].
  secret_keys: ['${SPANMILL_GOSSIP_KEY}']

# How nodes authenticate to each other. For mutual TLS instead, set server.grpc_tls_config,
# metrics_generator_client.grpc_client_config and node_authentication.certificate_names.
node_authentication:
  token: ${SPANMILL_NODE_TOKEN}
  # A second accepted token, to change the token without downtime.
  # other_token: ...

distributor:
  receivers:
    # Clients are asked to reconnect after about a minute, so that a new distributor gets its share. See
    # max_connection_age.
    otlp:
      protocols:
        grpc:
          endpoint: ${SPANMILL_ADDRESS:127.0.0.1}:4317
        http:
          endpoint: ${SPANMILL_ADDRESS:127.0.0.1}:4318

# How distributors send to generators.
metrics_generator_client:
  # Timeout of one attempt. After it, the request is repeated at the same generator, which counts it once.
  remote_timeout: 5s

metrics_generator:
  # Needed in a cluster: without it, a repeated request counts twice.
  deduplicate_pushes: true
  ring:
    # Must be unique, and the same after a restart: it decides which tenants the node gets.
    instance_id: '${SPANMILL_INSTANCE:-}'
    instance_addr: ${SPANMILL_ADDRESS:127.0.0.1}
    # A tenant's generators, and the copy of its series, are spread over the zones.
    instance_availability_zone: '${SPANMILL_ZONE:-}'
    # Keep it secret: with it, a client could send all its traces to one generator.
    cluster_seed: ${SPANMILL_CLUSTER_SEED}
  registry:
    collection_interval: 15s
    stale_duration: 15m
    # Needed if several tenants write to one Prometheus: without this label, they write the same series.
    # inject_tenant_id_as: tenant
  storage:
    remote_write:
      - name: prometheus
        url: ${SPANMILL_REMOTE_WRITE:http://127.0.0.1:9090/api/v1/write}
        # Remote write 2.0, or 1.0 if the destination does not support it.
        protobuf_message: auto
    spool:
      max_size_per_tenant: 1GiB
      max_size: 10GiB
      max_age: 24h
      fsync: segment

overrides:
  # Settings for all tenants. All of them can differ per tenant and change at run time: see
  # overrides.example.yaml.
  defaults:
    ingestion:
      # global: a tenant's rate limit applies to all distributors together.
      rate_strategy: global
    metrics_generator:
      processors: [span-metrics, service-graphs]
      # Most active series of a tenant in the whole cluster; 0 means no limit.
      max_active_series: 0
      # Number of generators for each tenant; 0 means all. Default: as few as its load requires.
      # ring_size: 2
  # The same file on every node.
  # per_tenant_override_config: ./overrides.yaml
