// Dashboards over the metrics that spanmill generates from spans.
local g = import 'grafana.libsonnet';

local interval = '$__rate_interval';
local range = '$__range';
local errorLimits = { orange: 0.01, red: 0.05 };

function(config)
  local tenant = config.spanmillTenantLabel + '=~"$tenant"';
  local tenants(selector) = g.variable('tenant', 'Tenant', 'label_values(%s, %s)' % [selector, config.spanmillTenantLabel]) + g.all;
  local dashboard(uid, title, description, variables, sections) =
    g.dashboard(uid, title, description, 'spanmill-services', variables, sections, config.spanmillSampleInterval);
  local toService(value, kept) = [g.link('Show this service', 'spanmill-service', 'service', value, ['tenant'] + kept)];

  // Returns a quantile of the native histogram, or of the classic one where there is no other.
  local quantile(q, histogram) = '(histogram_quantile(%s, %s) or histogram_quantile(%s, %s))' % [
    q,
    histogram('', []),
    q,
    histogram('_bucket', ['le']),
  ];

  // Span metrics. Their names depend on settings, so variables find them in Prometheus. Names are in
  // `__name__` because a variable is empty if there is no such metric.

  local isSpanMetric = 'status_code=~"STATUS_CODE_.+"';
  local anyCalls = '{__name__=~"(.+_)?calls(_total)?", %s%%s}' % isSpanMetric;
  local detected(name, expr) = g.hidden(name, 'query_result(%s)' % expr, '/value="([^"]+)"/');
  local valued(expr, value) = 'label_replace(%s, "value", "%s", "", "")' % [expr, value];
  local either(value, otherwise, condition) = '%s or on () %s' % [valued(condition, value), valued('vector(1)', otherwise)];
  local exists(matchers) = 'group(last_over_time({%s, %s}[%s]))' % [matchers, tenant, range];
  local names = config.spanmillSpanMetrics;
  local nameVariables = if names != null then [
    tenants(names.calls),
    g.constant('calls', names.calls),
    g.constant('durations', names.durations),
    g.constant('service_label', names.serviceLabel),
    g.constant('per_second', { s: '1', ms: '1000' }[names.unit]),
  ] else [
    tenants(anyCalls % ''),
    g.variable('calls', 'Metric', 'label_values(%s, __name__)' % (anyCalls % (', ' + tenant))) {
      description: 'The counter of spans. The histogram, its unit and the label of the service follow from it.',
    },
    g.hidden('prefix', 'label_values({__name__="$calls", %s}, __name__)' % isSpanMetric, '/^(.*)calls(?:_total)?$/'),
    g.hidden(
      'durations',
      'label_values({__name__=~"${prefix}(latency|duration(_milliseconds|_seconds)?)(_bucket)?", %s, %s}, __name__)' % [isSpanMetric, tenant],
      '/^(.+?)(?:_bucket)?$/'
    ),
    // Series can have both labels: with Tempo's names `service_name` can be a dimension, and with the
    // connector's names `service` can come from a scrape job.
    detected('service_label', either('service_name', 'service', '%s unless %s' % [
      exists('__name__="$calls", service_name!=""'),
      exists('__name__=~"${prefix}latency(_count)?", service!=""'),
    ])),
    // `latency` is in seconds with Tempo's label, and in milliseconds with that of Grafana Agent.
    detected('per_second', 'label_replace(%s, "value", "1", "names", ".*_seconds .*|.*latency service")' % (
      'label_replace(%s, "names", "$durations $service_label", "", "")' % valued('vector(1)', '1000')
    )),
  ];
  local nameLabel =
    if names != null then g.constant('name_label', std.get(names, 'nameLabel', 'span_name'))
    else detected('name_label', either('operation', 'span_name', exists('__name__="$calls", span_name="", operation!=""')));
  local renamed(label, from) = function(expr) 'sum by (%s) (label_replace(%s, "%s", "$1", "%s", "(.*)"))' % [label, expr, label, from];
  local kinds = {
    local all = ['Server', 'Consumer', 'Client', 'Producer', 'Internal', 'Unspecified'],
    local kind(text) = 'SPAN_KIND_' + std.asciiUpper(text),
    type: 'custom',
    name: 'span_kind',
    label: 'Span kind',
    description: 'Which spans count as requests. Server and consumer spans are the requests that a service handles.',
    query: std.join(', ', ['%s : %s' % [text, kind(text)] for text in all]),
    multi: true,
    includeAll: true,
    allValue: '.*',
    current: { text: all[:2], value: std.map(kind, all[:2]) },
  };

  // Returns the queries for the spans that `matcher` selects, by `labels`, over `window`.
  local spans(matcher, labels, window) = {
    local rate(metric, le=[], matchers='') = 'sum by (%s) (rate({__name__="%s", %s, span_kind=~"$span_kind", %s%s}[%s]))' % [
      std.join(', ', labels + le),
      metric,
      matcher,
      tenant,
      matchers,
      window,
    ],
    requests: rate('$calls'),
    errors: rate('$calls', matchers=', status_code="STATUS_CODE_ERROR"'),
    errorShare: g.share(self.errors, self.requests),
    duration(q):: quantile(q, function(suffix, le) rate('${durations}' + suffix, le)),
    seconds(q):: self.duration(q) + ' / $per_second',
  };
  local countColumns(queries, named=function(expr) expr) = [
    { title: 'Requests', unit: 'reqps', expr: named(queries.requests) },
    { title: 'Errors', unit: 'percentunit', expr: named(queries.errorShare), limits: errorLimits },
  ];
  local columns(queries, named) = countColumns(queries, named) + [
    { title: 'Median', unit: 's', expr: named(queries.seconds('0.5')) },
    { title: '95th percentile', unit: 's', expr: named(queries.seconds('0.95')) },
    { title: '99th percentile', unit: 's', expr: named(queries.seconds('0.99')) },
  ];
  local topGraphs(things, legend, queries, named) = [
    g.graph('Most requests', 'The ten %s with most requests per second, at each time.' % things, 'reqps', [
      [legend, g.top(named(queries.requests))],
    ]),
    g.graph('Most errors', 'The ten %s with the largest share of failed requests, at each time.' % things, 'percentunit', [
      [legend, g.top(named(queries.errorShare) + ' > 0')],
    ]) + g.whenEmpty('No errors'),
    g.graph('Slowest', 'The ten %s with the highest 95th percentile of durations, at each time.' % things, 's', [
      [legend, g.top(named(queries.seconds('0.95')))],
    ]),
  ];

  // Service graphs

  // Returns the queries for the edges that one of `matchers` selects, by `labels`, over `window`.
  local edges(matchers, labels, window) = {
    local rate(metric, le=[]) = 'sum by (%s) (%s)' % [std.join(', ', labels + le), std.join(' or ', [
      'rate(traces_service_graph_request_%s{%s, %s}[%s])' % [metric, matcher, tenant, window]
      for matcher in matchers
    ])],
    requests: rate('total'),
    errorShare: g.share(rate('failed_total'), self.requests),
    p95(side):: quantile('0.95', function(suffix, le) rate(side + '_seconds' + suffix, le)),
    local queries = self,
    columns(sides):: countColumns(queries)
                     + [{ title: '95th percentile at the ' + side, unit: 's', expr: queries.p95(side) } for side in sides],
  };

  // Adds a note to each panel of span metrics, because Grafana does not show the description of a dashboard.
  local byStatus(panel) = panel {
    description+: ' Counted by span kind and status, so nested spans, jobs, 404s and 5xx without a status can differ from the pages of spanmill. The dashboard Requests agrees with them.',
  };

  local services =
    local named = renamed('service', '$service_label');
    local queries(window) = spans('$service_label!=""', ['$service_label'], window);
    local link(value) = toService(value, ['calls', 'span_kind']);
    dashboard('spanmill-services', 'Services', 'Requests, errors and durations of all services.', nameVariables + [kinds], [[
      null,
      [byStatus(panel) + g.links(link('__field.labels.service')) for panel in topGraphs('services', '{{service}}', queries(interval), named)] + [
        g.graph('Problems', 'The services where problems start. Needs the processor `problems`.', 'none', [
          ['{{service}} {{kind}} {{environment}}', 'max by (environment, service, kind) (traces_problem{%s})' % tenant],
        ]) + g.whenEmpty('No problems, or the processor is off') + g.links(link('__field.labels.service')) + g.width(24) + g.height(5),
        byStatus(g.table(
          'Services',
          'Values over the whole time range. Select a service to see its endpoints.',
          [{ label: 'service', title: 'Service', links: link('__value.raw') }],
          columns(queries(range), named)
        )) + g.height(16),
      ],
    ]]);

  local service =
    local queries(labels, window) = spans('$service_label="$service", $service_label!=""', labels, window);
    local whole = queries([], interval);
    local named = renamed('span_name', '$name_label');
    local neighbors(title, description, own, other) = g.table(
      title,
      description + ' Values over the whole time range, from the processor service-graphs.',
      [{ label: other, title: 'Service', links: toService('__value.raw', ['calls', 'span_kind']) }],
      edges(['%s="$service"' % own], [other], range).columns([own])
    ) + g.width(12) + g.height(8) + g.whenEmpty('-');
    dashboard('spanmill-service', 'Service', 'Requests, errors and durations of one service, its endpoints and its neighbors.', nameVariables + [
      nameLabel,
      g.variable('service', 'Service', 'label_values({__name__="$calls", $service_label!="", %s}, $service_label)' % tenant),
      kinds,
    ], [
      [null, std.map(byStatus, [
        g.graph('Requests', 'Requests per second.', 'reqps', [['requests', whole.requests]]),
        g.graph('Errors', 'The share of requests whose span has the status error.', 'percentunit', [['failed', whole.errorShare]]),
        g.graph('Duration', 'Percentiles of durations. The dots are exemplars: point at one to open its trace.', 's', [
          ['99th percentile', whole.duration('0.99')],
          ['95th percentile', whole.duration('0.95')],
          ['median', whole.duration('0.5')],
        ]) + g.exemplars + g.durationUnit('$per_second'),
      ])],
      ['Endpoints', std.map(byStatus, topGraphs('endpoints', '{{span_name}}', queries(['$name_label'], interval), named) + [
        g.table('Endpoints', 'Values over the whole time range, by span name.', [{ label: 'span_name', title: 'Endpoint' }], columns(queries(['$name_label'], range), named)),
      ])],
      ['Neighbors', [
        neighbors('Callers', 'Clients that call this service.', 'server', 'client'),
        neighbors('Dependencies', 'Services and databases that this service calls.', 'client', 'server'),
      ]],
    ]);

  local graph =
    local queries(labels, window=range) = edges(['client=~"$services", server!=""', 'client!="", server=~"$services"'], labels, window);
    local copied(expr, to, from) = 'label_join(%s, "%s", " -> ", "%s")' % [expr, to, std.join('", "', from)];
    local stats(labels) = '(%s > 0) * on (%s) group_left (secondarystat) count_values by (%s) ("secondarystat", round(100 * %s, 0.01))' % [
      queries(labels).requests,
      std.join(', ', labels),
      std.join(', ', labels),
      queries(labels).errorShare,
    ];
    local nodes(side) = copied(copied(stats([side]), 'id', [side]), 'title', [side]);
    local pair = ['client', 'server'];
    local link = toService('__value.raw', []);
    dashboard('spanmill-service-graph', 'Service graph', 'Which service calls which, how often, and how often that fails.', [
      tenants('traces_service_graph_request_total'),
      g.variable('services', 'Services', 'query_result(%s)' % std.join(' or ', [
        'group by (name) (%s)' % copied('last_over_time(traces_service_graph_request_total{%s}[%s])' % [tenant, range], 'name', [side])
        for side in pair
      ])) + g.all { regex: '/name="(.+)"/', allValue: '.+', description: 'Shows only the calls from and to these services.' },
    ], [[null, [
      g.nodeGraph(
        'Service graph',
        'A node shows the requests that it gets by the edges shown, over the whole time range; if it gets none, those that it sends.',
        'sum by (id, title, secondarystat) (%s or on (id) %s)' % [nodes('server'), nodes('client')],
        'sum by (id, source, target, secondarystat) (%s)' % copied(copied(copied(stats(pair), 'id', pair), 'source', ['client']), 'target', ['server']),
        toService('__data.fields.id', [])
      ),
      g.graph('Most requests', 'The ten edges with most requests per second, at each time.', 'reqps', [
        ['{{client}} → {{server}}', g.top(queries(pair, interval).requests)],
      ]) + g.width(12),
      g.graph('Most errors', 'The ten edges with the largest share of failed requests, at each time.', 'percentunit', [
        ['{{client}} → {{server}}', g.top(queries(pair, interval).errorShare + ' > 0')],
      ]) + g.width(12) + g.whenEmpty('No errors'),
      g.table(
        'Calls',
        'Values over the whole time range. The client waits longer than the server works by the time in networks and proxies. A client without spans has no duration.',
        [{ label: 'client', title: 'Client', links: link }, { label: 'server', title: 'Server', links: link }],
        queries(pair).columns(pair)
      ),
    ]]]);

  // The processor `requests`. Its names are fixed, and each of its series has a counter of failures.
  local requests =
    local scope = tenant + ', environment=~"$environment"';
    local queries(labels, window) = {
      local rate(metric, le=[]) = 'sum by (%s) (rate(traces_requests_%s{%s, service=~"$services"}[%s]))' % [
        std.join(', ', labels + le),
        metric,
        scope,
        window,
      ],
      requests: rate('total'),
      errorShare: '%s / (%s > 0)' % [rate('failed_total'), self.requests],
      seconds(q):: quantile(q, function(suffix, le) rate('duration_seconds' + suffix, le)),
    };
    local values(label, matchers) = 'label_values(traces_requests_total{%s}, %s)' % [matchers, label];
    local unchanged(expr) = expr;
    local serviceColumn = {
      label: 'service',
      title: 'Service',
      links: [g.link('Show only this service', 'spanmill-requests', 'services', '__value.raw', ['tenant', 'environment'])],
    };
    local section(title, keys) =
      local labels = [key.label for key in keys];
      local legend = std.join(' ', ['{{%s}}' % label for label in labels]);
      [title, topGraphs(std.asciiLower(title), legend, queries(labels, interval), unchanged) + [
        g.table(title, 'Values over the whole time range.', keys, columns(queries(labels, range), unchanged)),
      ]];
    local whole = queries([], interval);
    dashboard('spanmill-requests', 'Requests', "Requests, errors and durations of services and endpoints, as spanmill's pages count them.", [
      tenants('traces_requests_total'),
      g.variable('environment', 'Environment', values('environment', tenant)) + g.all,
      g.variable('services', 'Services', values('service', scope)) + g.all,
    ], [
      [null, [
        g.graph('Requests', 'Requests per second: the outermost server and consumer spans, and the root spans of jobs.', 'reqps', [
          ['requests', whole.requests],
        ]) + g.whenEmpty('No requests, or the processor "requests" is off'),
        g.graph('Errors', 'The share of failed requests. An HTTP 5xx without a span status has failed, and a 404 has not.', 'percentunit', [
          ['failed', whole.errorShare],
        ]),
        g.graph('Duration', 'Percentiles of durations. The dots are exemplars: point at one to open its trace.', 's', [
          ['99th percentile', whole.seconds('0.99')],
          ['95th percentile', whole.seconds('0.95')],
          ['median', whole.seconds('0.5')],
        ]) + g.exemplars,
      ]],
      section('Services', [serviceColumn]),
      section('Endpoints', [serviceColumn, { label: 'endpoint', title: 'Endpoint' }]),
    ]);

  [requests, services, service, graph]
