// Dashboards over spanmill's own metrics (docs/reference/metrics.md).
local g = import 'grafana.libsonnet';

local rejectionLimits = { orange: 0.001, red: 0.01 };
local usageLimits = { orange: 0.8, red: 0.9 };
local lagLimits = { orange: 60, red: 300 };
local none = g.whenEmpty('None');
local onlyInCluster = g.whenEmpty('Only in a cluster');

// Returns builders of queries over the series that `matchers` select.
local over(matchers=[], window='$__rate_interval') = {
  local selector(metric, more) = 'spanmill_%s{%s}' % [metric, std.join(', ', ['job=~"$job"'] + matchers + more)],
  local by(operator, labels, expr) = if labels == '' then '%s(%s)' % [operator, expr] else '%s by (%s) (%s)' % [operator, labels, expr],
  rate(metric, labels='', more=[]):: by('sum', labels, 'rate(%s[%s])' % [selector(metric, more), window]),
  sum(metric, labels='', more=[]):: by('sum', labels, selector(metric, more)),
  max(metric, labels='', more=[]):: by('max', labels, selector(metric, more)),
  quantile(q, metric, labels=[]):: 'histogram_quantile(%s, %s)' % [q, self.rate(metric + '_bucket', std.join(', ', labels + ['le']))],

  spans(labels=''):: self.rate('distributor_spans_received_total', labels),
  // The alternatives after `or` are for detailed_tenant_metrics: false, where the first has only totals.
  applied():: '%s or (%s - (%s or vector(0)))' % [self.rate('distributor_spans_pushed_total'), self.spans(), self.rejected()],
  bytes(labels=''):: std.join(' or ', [
    self.rate(role + '_bytes_received_total', labels, ['tenant!=""'])
    for role in ['distributor', 'generator']
  ]),
  rejected(labels=''):: self.rate('distributor_spans_refused_total', labels),
  rejectedShare(labels=''):: g.share(self.rejected(labels), self.spans(labels)),
  series(labels=''):: self.sum('generator_registry_active_series', labels),
  // A tenant limits either its series or its label sets. 0 is no limit.
  limitUsed(labels=''):: std.join(' or ', [
    '%s / (%s > 0)' % [self.sum('generator_registry_active_' + counted, labels), self.max('generator_registry_max_active_' + counted, labels)]
    for counted in ['entities', 'series']
  ]),
  lag(labels=''):: self.max('remote_write_lag_seconds', labels),
  // The other reasons follow from the configuration, or are expected after a restart or a move.
  dropped(labels=''):: self.rate('remote_write_samples_dropped_total', labels, ['reason!~"relabelled|delivered_elsewhere|no_delta_baseline"']),
};

function(config)
  // All is the list of the jobs found, not `.*`, so that `up` selects only spanmill.
  local job = g.variable('job', 'Job', 'label_values(spanmill_build_info, job)') + g.all { allValue:: null };
  local tenant = g.variable('tenant', 'Tenant', 'label_values({__name__=~"spanmill_(distributor|generator)_spans_received_total", job=~"$job"}, tenant)');
  local dashboard(uid, title, description, variables, sections) =
    g.dashboard(uid, title, description, 'spanmill-operations', [job] + variables, sections, config.spanmillSampleInterval);
  local toTenant(value) = [g.link('Show this tenant', 'spanmill-tenant', 'tenant', value, ['job'])];

  local headline(q) = [
    g.stat('Spans', 'Spans per second in valid requests.', 'cps', q.spans()),
    g.stat('Rejected', 'The share of spans that no generator has applied. Clients may send them again.', 'percentunit', q.rejectedShare(), rejectionLimits),
    g.stat('Active series', 'Series that spanmill writes or offers to scrapes.', 'short', q.series()),
    g.stat('Remote write lag', 'How far the slowest destination is behind.', 's', q.lag(), lagLimits) + g.whenEmpty('No remote write'),
  ];
  local received(q) = [
    g.graph('Received spans', 'Spans per second in valid requests, and those of them that a generator has applied.', 'cps', [
      ['received', q.spans()],
      ['applied', q.applied()],
    ]),
    g.graph('Rejected spans', 'Spans per second that no generator has applied, by reason. See SpanmillSpansRefused in the runbook.', 'cps', [
      ['{{reason}}', q.rejected('reason') + ' > 0'],
    ]) + none,
  ];
  local byGenerator(q) = g.graph('Spans by generator', 'Spans per second that each generator receives.', 'cps', [
    ['{{instance}}', q.rate('generator_spans_received_total', 'instance')],
  ]);
  local delivery(q) = [
    g.graph('Sent samples', 'Samples per second that each destination has acknowledged.', 'cps', [
      ['{{endpoint}}', q.rate('remote_write_samples_sent_total', 'endpoint')],
    ]),
    g.graph('Lag', 'The time from the latest acknowledged sample to the latest collected one. See SpanmillRemoteWriteBehind in the runbook.', 's', [
      ['{{endpoint}}', q.lag('endpoint')],
    ]),
    g.graph('Dropped samples', 'Samples per second that will never be delivered. See SpanmillRemoteWriteDrops in the runbook.', 'cps', [
      ['{{endpoint}}: {{reason}}', q.dropped('endpoint, reason') + ' > 0'],
    ]) + none,
  ];

  local cluster =
    local q = over();
    local memory = '%s / (%s > 0)' % [q.max('memory_resident_bytes', 'instance'), q.max('memory_limit_bytes', 'instance')];
    dashboard('spanmill-cluster', 'Cluster', 'Whether spanmill accepts all spans, and whether its nodes are healthy.', [], [
      [null, [
        g.stat('Nodes up', 'Processes that Prometheus can scrape.', 'none', 'sum(up{job=~"$job"})'),
        g.stat('Nodes down', 'Processes that Prometheus knows, but cannot scrape.', 'none', 'sum(1 - up{job=~"$job"})', { red: 1 }),
      ] + headline(q) + [
        g.table('Firing alerts', 'The runbook has a section for each alert. Prometheus must have the rules of alerts.yaml.', [
          { label: 'alertname', title: 'Alert' },
          { label: 'severity', title: 'Severity' },
        ], [
          { title: 'Count', unit: 'none', expr: 'count by (alertname, severity) (ALERTS{alertname=~"Spanmill.+", alertstate="firing", job=~"$job"})' },
        ]) + g.height(5) + none,
      ]],
      ['Distributors', [panel + g.width(6) for panel in received(q) + [
        g.graph('Requests', 'Requests of clients per second, by protocol and result.', 'reqps', [
          ['{{receiver}}: {{result}}', q.rate('distributor_pushes_total', 'receiver, result')],
        ]),
        g.graph('Request duration', 'How long clients wait for a response. This includes the work of generators.', 's', [
          ['99th percentile', q.quantile('0.99', 'distributor_push_duration_seconds')],
          ['median', q.quantile('0.5', 'distributor_push_duration_seconds')],
        ]),
      ]]],
      ['Generators', [
        byGenerator(q),
        g.graph('Failed pushes', 'The share of pushes from distributors that a generator did not confirm. They are sent again.', 'percentunit', [
          ['{{generator}}', g.share(q.rate('distributor_generator_push_failures_total', 'generator'), q.rate('distributor_generator_pushes_total', 'generator'))],
        ]) + onlyInCluster,
        g.graph('Generators needed', 'Active generators, and how many would have a load of 70 % each. Add generators if more are needed.', 'none', [
          ['active', 'max(%s)' % q.sum('ring_members', 'instance', ['role=~"generator|all"', 'state="active"'])],
          ['needed', q.max('ring_desired_generators')],
        ]) + onlyInCluster,
      ]],
      ['Nodes', [
        g.graph('Members', 'Members of the ring by role and state: the largest number that any node sees.', 'none', [
          ['{{role}}: {{state}}', q.max('ring_members', 'role, state') + ' > 0'],
        ]) + g.width(8) + onlyInCluster,
        g.graph('Traffic between nodes', 'Bytes per second, by purpose and by the zone of the other node. Clouds charge for traffic to another zone.', 'Bps', [
          ['{{purpose}}: {{zone}} zone', q.rate('node_client_bytes_total', 'purpose, zone')],
          ['gossip: {{zone}} zone', q.rate('ring_gossip_sent_bytes_total', 'zone')],
        ]) + g.width(8) + onlyInCluster,
        g.graph('Memory', 'Resident memory as a share of the limit. Near the limit, a node rejects spans of the tenants that use most.', 'percentunit', [
          ['{{instance}}', memory],
        ]) + g.width(8),
        g.table('Nodes', 'Current values. A generator is the home of the tenants whose series it writes.', [{ label: 'instance', title: 'Node' }], [
          { title: 'Memory', unit: 'bytes', expr: q.max('memory_resident_bytes', 'instance') },
          { title: 'Memory limit used', unit: 'percentunit', expr: memory, limits: usageLimits },
          { title: 'Home of tenants', unit: 'short', expr: q.sum('generator_home_tenants', 'instance') },
          { title: 'Active series', unit: 'short', expr: q.series('instance') },
          { title: 'Spool', unit: 'bytes', expr: q.sum('remote_write_spool_bytes', 'instance') },
        ]) + g.height(8),
      ]],
      ['Raft log', [
        g.graph('Leader and voters', 'The leader, and the number of running voters. Samples wait while there is no leader, which needs most voters.', 'none', [
          ['leader: {{instance}}', q.max('log_is_leader', 'instance') + ' > 0'],
          ['voters', q.sum('log_is_voter')],
        ]) + onlyInCluster,
        g.graph('Lag of voters', 'Entries that each voter has not stored yet. If they keep rising, the voter is down or cut off, or its disk is slow.', 'short', [
          ['{{voter}}', q.max('log_lag_entries', 'voter')],
        ]) + g.whenEmpty('Only in a cluster whose log has a leader'),
      ]],
    ]);

  local tenants =
    local q = over();
    local whole = over(window='$__range');
    local top(title, what, unit, expr) =
      g.graph(title, 'The ten tenants with %s, at each time.' % what, unit, [['{{tenant}}', g.top(expr)]])
      + g.links(toTenant('__field.labels.tenant'));
    dashboard('spanmill-tenants', 'Tenants', 'Which tenants send most, and which reach their limits.', [], [[null, [
      g.table('Tenants', 'Rates are averages over the time range, other values are current. Select a tenant for details.', [
        { label: 'tenant', title: 'Tenant', links: toTenant('__value.raw') },
      ], [
        { title: 'Spans', unit: 'cps', expr: whole.spans('tenant') },
        { title: 'Bytes', unit: 'Bps', expr: whole.bytes('tenant') },
        { title: 'Rejected', unit: 'percentunit', expr: whole.rejectedShare('tenant'), limits: rejectionLimits },
        { title: 'Active series', unit: 'short', expr: q.series('tenant') },
        { title: 'Series limit used', unit: 'percentunit', expr: q.limitUsed('tenant'), limits: usageLimits },
        { title: 'Remote write lag', unit: 's', expr: q.lag('tenant'), limits: lagLimits },
      ]),
      top('Most spans', 'most spans per second', 'cps', q.spans('tenant')),
      top('Most series', 'most active series', 'short', q.series('tenant')),
      top('Most new series', 'most new series per second', 'cps', q.rate('generator_registry_series_added_total', 'tenant')),
      top('Most rejected spans', 'most rejected spans per second', 'cps', q.rejected('tenant') + ' > 0') + none,
      top('Closest to the series limit', 'the largest share of their limit in use', 'percentunit', q.limitUsed('tenant')) + g.whenEmpty('No limits'),
      top('Most overflow', 'most spans per second in overflow series', 'cps', q.rate('generator_registry_spans_overflowed_total', 'tenant') + ' > 0') + none,
    ]]]);

  local oneTenant =
    local q = over(['tenant="$tenant"']);
    dashboard('spanmill-tenant', 'Tenant', 'What happens to the spans of one tenant, from their arrival to the delivery of samples.', [tenant], [
      [null, [panel + g.width(6) for panel in headline(q)]],
      ['Receiving', received(q) + [
        g.graph('Received bytes', 'Decompressed bytes per second. The limit ingestion.rate_limit_bytes applies to these. With detailed_tenant_metrics: false, rejected requests are not included.', 'Bps', [
          ['received', q.bytes()],
        ]),
      ]],
      ['Processing', [
        byGenerator(q),
        g.graph('Counted spans', 'Spans per second that each processor has counted.', 'cps', [
          ['{{processor}}', q.rate('generator_spans_counted_total', 'processor')],
        ]),
        g.graph('Discarded spans', 'Spans per second that a processor did not count; "all" means that they reached none. no_request and kind_not_applicable are normal: most spans are no requests, and internal spans are no calls. With detailed_tenant_metrics: false, only reasons that indicate a fault are shown.', 'cps', [
          ['{{processor}}: {{reason}}', q.rate('generator_spans_discarded_total', 'processor, reason') + ' > 0'],
        ]) + none,
      ]],
      ['Series', [
        g.graph('Series and limit', 'Active series, an estimate of their number without limits, and max_active_series if it is set.', 'short', [
          ['active', q.series()],
          ['without limits', q.max('generator_registry_active_series_demand_estimate')],
          ['limit', q.max('generator_registry_max_active_series') + ' > 0'],
        ]),
        g.graph('New series', 'New series per second. If they keep coming, `spanmillctl cardinality` shows which label causes them.', 'cps', [
          ['new', q.rate('generator_registry_series_added_total')],
        ]),
        g.graph('Overflow', 'Spans per second that were counted without detail, because the tenant is at its limit of series.', 'cps', [
          ['spans', q.rate('generator_registry_spans_overflowed_total') + ' > 0'],
        ]) + none,
      ]],
      ['Remote write', delivery(q)],
    ]);

  local remoteWrite =
    local endpoint = 'endpoint=~"$endpoint"';
    local q = over(['tenant=~"$tenant"', endpoint]);
    local whole = over(['tenant=~"$tenant"', endpoint], '$__range');
    dashboard('spanmill-remote-write', 'Remote write', 'Whether samples reach their destinations, and how soon.', [
      tenant + g.all,
      g.variable('endpoint', 'Destination', 'label_values(spanmill_remote_write_lag_seconds{job=~"$job", tenant=~"$tenant"}, endpoint)') + g.all,
    ], [
      ['Delivery', delivery(q)],
      ['Destinations', [
        g.graph('Retried samples', 'Samples per second in requests that failed and will be sent again. The log has the response of the destination.', 'cps', [
          ['{{endpoint}}', q.rate('remote_write_samples_retried_total', 'endpoint') + ' > 0'],
        ]) + none,
        g.graph('Request duration', 'The 99th percentile of the time that a destination takes to respond, for all tenants together.', 's', [
          ['{{endpoint}}', over([endpoint]).quantile('0.99', 'remote_write_request_duration_seconds', ['endpoint'])],
        ]),
        g.graph('Time to delivery', 'The 99th percentile of the time from the arrival of spans to the acknowledgement of their samples. This includes the wait for a collection. With detailed_tenant_metrics: false, it is for all tenants together.', 's', [
          // The empty alternative selects the totals.
          ['{{endpoint}}', over(['tenant=~"$tenant|"', endpoint]).quantile('0.99', 'remote_write_push_to_delivery_seconds', ['endpoint'])],
        ]),
      ]],
      ['Spool', [
        g.graph('Pending samples', 'Samples that wait on disk for each destination. With detailed_tenant_metrics: false, those of a tenant with fewer than 10,000 are shown only for All.', 'short', [
          ['{{endpoint}}', q.sum('remote_write_samples_pending', 'endpoint')],
        ]) + g.whenEmpty('Few or none'),
        g.graph('Oldest pending sample', 'Samples are dropped when they reach spool.max_age, 24 hours by default.', 's', [
          ['{{endpoint}}', q.max('remote_write_spool_age_seconds', 'endpoint')],
        ]) + g.whenEmpty('None older than a minute'),
        g.graph('Largest spools', 'The ten largest spools, for all destinations together. Samples are dropped at spool.max_size_per_tenant, 1 GiB by default.', 'bytes', [
          ['{{tenant}}', g.top(over(['tenant=~"$tenant"']).max('remote_write_spool_bytes', 'tenant'))],
        ]) + g.links(toTenant('__field.labels.tenant')),
        g.table('Tenants and destinations', 'Rates are averages over the time range, other values are current. With detailed_tenant_metrics: false, a row without a tenant has all sent bytes, and the pending samples of tenants with few.', [
          { label: 'tenant', title: 'Tenant', links: toTenant('__value.raw') },
          { label: 'endpoint', title: 'Destination' },
        ], [
          { title: 'Lag', unit: 's', expr: q.lag('tenant, endpoint'), limits: lagLimits },
          { title: 'Pending samples', unit: 'short', expr: q.sum('remote_write_samples_pending', 'tenant, endpoint') },
          { title: 'Sent samples', unit: 'cps', expr: whole.rate('remote_write_samples_sent_total', 'tenant, endpoint') },
          { title: 'Sent bytes', unit: 'Bps', expr: whole.rate('remote_write_bytes_sent_total', 'tenant, endpoint') },
          { title: 'Dropped samples', unit: 'cps', expr: whole.dropped('tenant, endpoint') },
        ]),
      ]],
    ]);

  [cluster, tenants, oneTenant, remoteWrite]
