defaults: &defaults
  collection_interval: 15s
  processors: &procs [span-metrics, service-graphs]
  nested: {a: 1, b: [x, y]}
number: &n 42
text: &t some text
tenants:
  a: *defaults
  b:
    processors: *procs
    limit: *n
    name: *t
  c: [*n, *t, *procs]
again: &n 43
after: *n
empty: &e
uses_empty: *e
base: &base {x: 1, y: 2}
other: &other {y: 3, z: 4}
merged: {<<: *base, y: 9}
merged_list:
  <<: [*base, *other]
  w: 0
