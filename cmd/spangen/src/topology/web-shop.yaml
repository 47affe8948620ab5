# The services of a web shop: spangen's default. To use other services, copy this file, change it, and
# run spangen --topology FILE.
#
# namespace: service.namespace and k8s.namespace.name of all services.
# services:  name, and optionally language, version, instances.
#   operations: each has exactly one of
#     http: METHOD /route           an HTTP server span
#     grpc: package.Service/Method  a gRPC server span
#     consumes: QUEUE               a consumer span for each message of the queue
#     work: NAME                    an internal span, only called from its own service
#   and optionally
#     weight:  share of the requests from outside (default 0: none)
#     latency: median duration without calls (default 5ms)
#     spread:  sigma of the log-normal distribution of the duration (default 0.5)
#     errors:  percentage of failures, apart from failed calls (default 0)
#     calls:   to: SERVICE, DATABASE, API or QUEUE; operation: name of the operation, the query of a
#              database, or METHOD /route of an API; percent: probability of the call (default 100);
#              statement: db.query.text of a query
# customers: values of customer.id. Each trace has one, on the spans of its operations.
# databases, apis, queues: called by services, but without own spans. An API's name is its host.
# peer_service: true adds peer.service to HTTP calls between services. Otherwise client spans describe
#            their target as the usual libraries of the service's language do.
# incidents: faults for --incidents, one after the other. Each has a name, and some of
#   at:        SERVICE, DATABASE or API, and optionally operation: one operation or query, with
#     latency, errors: the values during the incident
#     version: V       only the service's last instance has these values, and it runs this version
#     customer: NAME   only this customer's requests to the service have them
#     exception: "TYPE: MESSAGE"  an event on the service's spans that fail because of the incident
#     down: true       connections are refused, and the service consumes no messages
#     hang: TIME       callers give up after timeout (default 1s); the server span ends, and is sent,
#                      TIME later
#   scanner:   percentage of the requests from outside that ask for unknown URLs, each a new span name
#   delay:     age of all spans when they are sent, as behind a tail sampler

namespace: shop

databases:
  - {name: orders-db, system: postgresql, database: orders, latency: 3ms, errors: 0.05}
  - {name: catalog-db, system: postgresql, database: catalog, latency: 2ms}

apis:
  - {name: api.parcels.example, latency: 60ms, errors: 0.2}

queues:
  - {name: order-events, system: kafka, delay: 40ms}

incidents:
  - {name: errors in payments, at: payments, errors: 45}
  - {name: slow database, at: catalog-db, latency: 700ms, errors: 5}
  - {name: catalog down, at: catalog, down: true}
  - {name: payments hang, at: payments, hang: 30s}
  - {name: scanner, scanner: 60}
  - {name: errors during a scan, at: payments, errors: 45, scanner: 60}
  - {name: tail sampler, delay: 30s}
  - {name: external API fails, at: api.parcels.example, errors: 60}
  - {name: slow external API, at: api.parcels.example, latency: 2s}

services:
  - name: frontend
    language: nodejs
    version: 3.4.1
    instances: 2
    operations:
      - http: GET /
        weight: 40
        latency: 6ms
        errors: 0.1
        calls:
          - {to: catalog, operation: shop.Catalog/ListProducts}
      - http: GET /product/{id}
        weight: 35
        latency: 5ms
        errors: 0.1
        calls:
          - {to: catalog, operation: shop.Catalog/GetProduct}
          - {to: cart, operation: "GET /cart/{user}", percent: 40}
      - http: POST /cart
        weight: 15
        latency: 4ms
        calls:
          - {to: cart, operation: "POST /cart/{user}/items"}
      - http: POST /checkout
        weight: 10
        latency: 8ms
        errors: 0.2
        calls:
          - {to: checkout, operation: POST /orders}

  - name: cart
    language: go
    version: 1.9.0
    operations:
      - http: GET /cart/{user}
        latency: 2ms
      - http: POST /cart/{user}/items
        latency: 3ms
        errors: 0.3
        calls:
          - {to: catalog, operation: shop.Catalog/GetProduct}

  - name: catalog
    language: go
    version: 2.2.7
    instances: 2
    operations:
      - grpc: shop.Catalog/ListProducts
        latency: 4ms
        calls:
          - {to: catalog, operation: rank products, percent: 60}
          - {to: catalog-db, operation: SELECT products}
      - grpc: shop.Catalog/GetProduct
        latency: 1ms
        calls:
          - {to: catalog-db, operation: SELECT products}
      - work: rank products
        latency: 9ms
        spread: 0.9

  - name: checkout
    language: java
    version: 5.0.3
    instances: 2
    operations:
      - http: POST /orders
        latency: 12ms
        errors: 0.5
        calls:
          - {to: cart, operation: "GET /cart/{user}"}
          - {to: payments, operation: POST /charges}
          - {to: orders-db, operation: INSERT orders}
          - {to: order-events}

  - name: payments
    language: dotnet
    version: 1.1.12
    operations:
      - http: POST /charges
        latency: 85ms
        spread: 0.7
        errors: 2

  - name: shipping
    language: python
    version: 0.7.2
    operations:
      - consumes: order-events
        latency: 30ms
        spread: 0.8
        errors: 0.4
        calls:
          - {to: api.parcels.example, operation: POST /v1/labels}
          - {to: orders-db, operation: UPDATE orders}
