# Sets of spans for tests/full_suite/collector. The tens of a span's id are the id of its trace.
shop:
  - resource: &web {service.name: web, service.namespace: shop, service.instance.id: web-1, host.name: a, region: north, k8s.pod.name: web-x}
    spans:
      - {id: 10, name: GET /cart/17/item/3, kind: server, ms: 250, attributes: {http.method: GET, http.status_code: 200, region: south}}
      - {id: 11, parent: 10, name: call, kind: client, ms: 100, attributes: {http.method: GET, peer.service: basket}}
      - {id: 20, name: POST /pay, kind: server, ms: 1400, status: 1, attributes: {http.method: POST, status.message: declined, 3ds: true}}
      - {id: 21, parent: 20, name: call, kind: client, ms: 900, attributes: {http.method: ""}}
      # Sampled, 1 of 4. Its peer does not name the caller.
      - {id: 30, name: GET /health, kind: server, ms: 2, state: "ot=th:c", exceptions: 1, attributes: {peer.service: app}}
      - {id: 31, parent: 30, name: bank, kind: client, ms: 20000, attributes: {peer.service: bank, server.address: bank.example}}
      - {id: 32, parent: 30, name: nameless, kind: client, ms: 7}
      - {id: 33, parent: 30, name: render, kind: internal, ms: 0}
      - {id: 34, parent: 30, name: send, kind: producer, ms: 3}
  - resource: &cart {service.name: cart, service.instance.id: cart-1, host.name: b}
    spans:
      - {id: 12, parent: 11, name: read, kind: server, ms: 50, attributes: {http.method: GET}}
      - {id: 13, parent: 12, name: SELECT, kind: client, ms: 9, attributes: {db.system: postgresql, db.name: carts, table: items}}
      - {id: 14, parent: 12, name: HGET, kind: client, ms: 1, attributes: {db.system: redis}}
      - {id: 22, parent: 21, name: read, kind: server, ms: 800, status: 2, exceptions: 2, attributes: {http.status_code: 500}}
      - {id: 35, parent: 34, name: process, kind: consumer, ms: 30}
      - {id: 41, parent: 40, name: orphan, kind: server, ms: 5}
      - {id: 50, name: no kind, ms: 5}
messages:
  - resource: *web
    spans:
      - {id: 10, name: linked, kind: producer, ms: 3}
      - {id: 20, name: linked, kind: producer, ms: 4}
      - {id: 30, name: alone, kind: producer, ms: 5, attributes: {peer.service: kafka, messaging.system: kafka}}
  - resource: *cart
    spans:
      - {id: 40, links: [10, 20], name: batch, kind: consumer, ms: 30}
      - {id: 50, name: alone, kind: consumer, ms: 40, attributes: {messaging.system: kafka}}
      - {id: 60, links: [90], name: link to nothing, kind: consumer, ms: 40}
fan-out:
  - {resource: *web, spans: [{id: 10, name: send, kind: producer, ms: 3}]}
  - {resource: *cart, spans: [{id: 11, parent: 10, name: process, kind: consumer, ms: 30}]}
  - {resource: {service.name: mail}, spans: [{id: 12, parent: 10, name: process, kind: consumer, ms: 30}]}
new conventions:
  - resource: *web
    spans:
      - {id: 10, name: a, kind: client, ms: 3, attributes: {db.namespace: orders, db.system.name: mysql}}
      - {id: 20, name: b, kind: client, ms: 3, attributes: {db.system.name: redis}}
      - {id: 30, name: c, kind: client, ms: 3, attributes: {peer.service.name: bank}}
      - {id: 40, name: d, kind: client, ms: 3, attributes: {service.peer.name: tax}}
odd calls:
  - resource: *web
    spans:
      - {id: 10, name: shared id, kind: client, ms: 3}
      - {id: 20, name: send, kind: producer, ms: 3}
  - {resource: *cart, spans: [{id: 10, name: shared id, kind: server, ms: 2}]}
  - resource: {service.name: mail}
    spans: [{id: 30, links: [20], name: poll, kind: client, ms: 2, attributes: {messaging.system: kafka, messaging.operation.type: receive}}]
no instance:
  - {resource: {service.name: web, host.name: a}, spans: [{id: 10, name: GET, kind: server, ms: 5}]}
  - {resource: {service.name: web, host.name: b}, spans: [{id: 20, name: GET, kind: server, ms: 5}]}
unusual:
  - resource: *cart
    spans:
      - {id: 10, name: small, attributes: {value: 1.0e-7}}
      - {id: 11, name: map, attributes: {value: {kvlistValue: {values: [{key: b, value: {intValue: 1}}, {key: a, value: {intValue: 2}}]}}}}
      - {id: 12, name: list, attributes: {value: {arrayValue: {values: [{stringValue: a}, {intValue: 2}]}}}}
      - {id: 13, name: bytes, attributes: {value: {bytesValue: AQI=}}}
      - {id: 14, name: fraction, attributes: {value: 0.25}}
      - {id: 15, name: LONG_TEXT}
      - {id: 16, name: events, exceptions: 200}
      - {id: 17, name: exponent, state: "ot=p:2"}
      - {id: 18, name: collision, attributes: {status_code: 200}}
  - {resource: {service.name: web, service.namespace: "", host.name: a}, spans: [{id: 20, name: empty namespace}]}
  - {resource: {host.name: a}, spans: [{id: 30, name: no service}]}
  - {resource: {service.name: bare}, spans: [{id: 40, name: only a service}]}
  - {resource: {service.name: keys, 2fa: "on"}, spans: [{id: 50, name: digit first}]}
