// Builders for Grafana's JSON model:
// https://grafana.com/docs/grafana/latest/dashboards/build-dashboards/view-dashboard-json-model/
local datasource = { type: 'prometheus', uid: '${datasource}' };
local refId(index) = std.char(std.codepoint('A') + index);
local override(field, properties) = {
  matcher: { id: 'byName', options: field },
  properties: [{ id: id, value: properties[id] } for id in std.objectFields(properties)],
};
local panel(type, title, description, width, height) = {
  type: type,
  title: title,
  description: description,
  datasource: datasource,
  gridPos: { w: width, h: height },
  fieldConfig: { defaults: {}, overrides: [] },
};
local instant(expr) = { expr: expr, instant: true, range: false };
local rows(expr) = instant(expr) { format: 'table' };
local thresholds(limits) = {
  mode: 'absolute',
  steps: [{ color: 'text', value: null }]
         + [{ color: color, value: limits[color] } for color in ['orange', 'red'] if color in limits],
};

{
  // Parts of queries

  // Returns part / whole, which is 0 where the part has no series and absent where the whole is 0.
  share(part, whole):: '(%s or 0 * %s) / (%s > 0)' % [part, whole, whole],
  top(expr):: 'topk(10, %s)' % expr,

  // Panels. A row of the dashboard is 24 wide.

  // `limits` has the values from which the number is orange or red.
  stat(title, description, unit, expr, limits={}):: panel('stat', title, description, 4, 4) {
    targets: [instant(expr)],
    fieldConfig+: { defaults: { unit: unit, color: { mode: 'thresholds' }, thresholds: thresholds(limits) } },
    options: { colorMode: 'value', graphMode: 'none', reduceOptions: { calcs: ['lastNotNull'] } },
  },

  // `series` has pairs of a legend and a query.
  graph(title, description, unit, series):: panel('timeseries', title, description, 8, 8) {
    targets: [{ legendFormat: pair[0], expr: pair[1], range: true } for pair in series],
    fieldConfig+: { defaults: { unit: unit, min: 0, custom: { fillOpacity: 10, showPoints: 'never' } } },
    options: {
      legend: { displayMode: 'list', placement: 'bottom', showLegend: true, calcs: [] },
      tooltip: { mode: 'multi', sort: 'desc' },
    },
  },

  // `labels` has the columns that identify a row, as { label, title, links }. `columns` has the others,
  // as { title, unit, expr, limits }. The first of these sorts the rows.
  table(title, description, labels, columns):: panel('table', title, description, 24, 10) {
    // Grafana has the name of the query in that of the field only if there are several queries.
    local value(index) = if std.length(columns) == 1 then 'Value' else 'Value #' + refId(index),
    local fields = [[label.label, label.title] for label in labels]
                   + std.mapWithIndex(function(index, column) [value(index), column.title], columns),
    targets: [rows(column.expr) for column in columns],
    transformations: [
      { id: 'merge', options: {} },
      { id: 'organize', options: {
        excludeByName: { Time: true },
        indexByName: { [fields[index][0]]: index for index in std.range(0, std.length(fields) - 1) },
        renameByName: { [field[0]]: field[1] for field in fields },
      } },
    ],
    fieldConfig+: {
      defaults: { custom: { align: 'auto', cellOptions: { type: 'auto' }, inspect: false, filterable: true } },
      overrides: [override(label.title, { links: label.links }) for label in labels if 'links' in label] + [
        override(column.title, { unit: column.unit } + if 'limits' in column then {
          thresholds: thresholds(column.limits),
          'custom.cellOptions': { type: 'color-text' },
        } else {})
        for column in columns
      ],
    },
    options: { showHeader: true, sortBy: [{ displayName: columns[0].title, desc: true }] },
  },

  // The value of `nodes` and `edges` is a request rate. Their label `secondarystat` has the percentage
  // of failed requests, because a query has only one value. The panel finds frames and fields by name:
  // https://grafana.com/docs/grafana/latest/panels-visualizations/visualizations/node-graph/#data-api
  nodeGraph(title, description, nodes, edges, links):: panel('nodeGraph', title, description, 24, 18) {
    // With `timeSeries`, Grafana would join both frames into one.
    local field(name, options) = { id: 'calculateField', options: options { alias: name, timeSeries: false } },
    local binary(name, left, operator, right) =
      field(name, { mode: 'binary', binary: { left: left, operator: operator, right: right } }),
    local units = { mainStatUnit: 'req/s', secondaryStatUnit: '% failed' },
    targets: [rows(nodes) { refId: 'nodes' }, rows(edges) { refId: 'edges' }],
    transformations: [
      // A renamed field keeps its name and gets only a display name, so this copies the value.
      field('mainstat', { mode: 'reduceRow', reduce: { reducer: 'sum' } }),
      { id: 'convertFieldType', options: { conversions: [{ targetField: 'secondarystat', destinationType: 'number' }] } },
      binary('arc__failed', 'secondarystat', '/', '100'),
      binary('arc__succeeded', '1', '-', 'arc__failed'),
    ],
    fieldConfig+: { overrides: [
      override('title', { links: links }),
      override('mainstat', { displayName: 'Requests' }),
      override('secondarystat', { displayName: 'Errors' }),
      override('arc__succeeded', { displayName: 'Succeeded' }),
      override('arc__failed', { displayName: 'Failed' }),
    ] },
    options: {
      nodes: units { arcs: [{ field: 'arc__succeeded', color: 'green' }, { field: 'arc__failed', color: 'red' }] },
      edges: units,
    },
  },

  // Changes to a panel, added with `+`.

  width(width):: { gridPos+: { w: width } },
  height(height):: { gridPos+: { h: height } },
  whenEmpty(text):: { fieldConfig+: { defaults+: { noValue: text } } },
  links(links):: { fieldConfig+: { defaults+: { links: links } } },
  // Shows the exemplars of the first query.
  exemplars:: { targets: [super.targets[0] { exemplar: true }] + super.targets[1:] },
  // Sets the unit for a histogram that is in seconds if `perSecond` is 1, in milliseconds if it is
  // 1000. Exemplars cannot be scaled by a query, so the unit of the axis comes from a query instead.
  durationUnit(perSecond):: {
    local unit(name, value) = 'label_replace(vector(%s) == %d, "unit", "%s", "", "")' % [perSecond, value, name],
    targets+: [rows(unit('s', 1) + ' or ' + unit('ms', 1000)) { refId: 'unit' }],
    transformations: [{ id: 'configFromData', options: {
      configRefId: 'unit',
      applyTo: { id: 'byType', options: 'number' },
      mappings: [{ fieldName: 'unit', handlerKey: 'unit' }],
    } }],
  },

  // Returns a link to a dashboard that sets `variable` to `value`, and keeps the time and the variables `kept`.
  link(title, uid, variable, value, kept):: {
    title: title,
    url: '/d/%s?var-%s=${%s:percentencode}&${__url_time_range}' % [uid, variable, value]
         + std.join('', ['&${%s:queryparam}' % name for name in ['datasource', 'filters'] + kept]),
  },

  // Variables

  variable(name, label, query):: {
    type: 'query',
    name: name,
    label: label,
    datasource: datasource,
    query: query,
    // When the time range changes.
    refresh: 2,
    // Alphabetically.
    sort: 1,
  },
  all:: { multi: true, includeAll: true, allValue: '.*', current: { text: ['All'], value: ['$__all'] } },
  // A hidden variable follows from others. A bookmark must not keep its old value.
  hidden(name, query, regex):: self.variable(name, name, query) { hide: 2, skipUrlSync: true, regex: regex },
  constant(name, value):: { type: 'constant', name: name, hide: 2, query: value },

  // `audience` is the tag by which dashboards link to each other. `sections` has pairs of a heading,
  // or null, and panels, which fill the rows from left to right.
  dashboard(uid, title, description, audience, variables, sections, sampleInterval):: {
    local heading(text) = { type: 'row', title: text, collapsed: false, panels: [], gridPos: { w: 24, h: 1 } },
    local withTargets(panel) = panel {
      targets: std.mapWithIndex(
        // The minimum step is also what $__rate_interval takes for the interval between samples.
        function(index, target) { refId: refId(index), datasource: datasource, interval: sampleInterval } + target,
        super.targets
      ),
    },
    local place(done, panel) =
      local wraps = done.x + panel.gridPos.w > 24;
      local x = if wraps then 0 else done.x;
      local y = if wraps then done.bottom else done.y;
      {
        x: x + panel.gridPos.w,
        y: y,
        bottom: std.max(done.bottom, y + panel.gridPos.h),
        panels: done.panels + [panel { id: std.length(done.panels) + 1, gridPos+: { x: x, y: y } }],
      },
    local panels = std.flattenArrays([
      (if section[0] == null then [] else [heading(section[0])]) + std.map(withTargets, section[1])
      for section in sections
    ]),

    uid: uid,
    title: 'spanmill / ' + title,
    description: description,
    tags: ['spanmill', audience],
    schemaVersion: 39,
    editable: true,
    // One crosshair for all graphs.
    graphTooltip: 1,
    time: { from: 'now-1h', to: 'now' },
    refresh: '1m',
    links: [{ type: 'dashboards', title: 'spanmill', tags: [audience], includeVars: true, keepTime: true, asDropdown: false }],
    templating: {
      list: [{ type: 'datasource', name: 'datasource', label: 'Data source', query: 'prometheus' }]
            + variables
            + [{ type: 'adhoc', name: 'filters', label: 'Filters', datasource: datasource }],
    },
    panels: std.foldl(place, panels, { x: 0, y: 0, bottom: 0, panels: [] }).panels,
  },
}
