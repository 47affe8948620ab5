# Cases for tests/full_suite/collector/same_series.rs, which describes the keys.
defaults:
  connectors: {service_graph: {}}
  compares_exemplars: true
  differences: {has no exemplars: ['^spanmill exemplar ']}
labels, buckets and timers:
  connectors:
    service_graph:
      dimensions: [http.method, region, 3ds]
      latency_histogram_buckets: [1ms, 250ms, 1m]
      virtual_node_extra_label: true
      virtual_node_peer_attributes: [server.address, peer.service]
      database_name_attributes: [table, db.system]
      store: {ttl: 1s, max_items: 100}
      cache_loop: 1s
      store_expiration_loop: 100ms
      metrics_timestamp_offset: 1s
no virtual nodes, and empty values for defaults:
  connectors: {service_graph: {virtual_node_peer_attributes: [], database_name_attributes: [], exponential_histogram_max_size: 0}}
exponential histograms:
  connectors: {service_graph: {exponential_histogram_max_size: 40}}
linked and unpaired messages:
  spans: messages
  connectors: {service_graph: {}}
two consumers below one producer:
  spans: fan-out
  connectors: {service_graph: {}}
  differences: {counts one edge for a span with several: ['^spanmill .*server=mail']}
new conventions:
  spans: new conventions
  connectors: {service_graph: {}}
  differences: {also stands for its other names: ['^collector .*server=unknown', '^spanmill .*server=tax']}
odd calls:
  spans: odd calls
  connectors: {service_graph: {}}
  differences:
    pairs spans that share an id: ['^collector .*client=(user|web),connection_type=virtual', '^spanmill .*client=web,.*server=cart']
    takes a client span that receives messages for a consumer: ['^collector .*client=mail,.*server=unknown', '^spanmill .*server=mail']
