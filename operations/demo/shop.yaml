# The web shop of `make demo`. `spangen --print-topology` explains the keys.

customers: [acme, globex, hooli, initech, umbrella]

incidents:
  - name: bad version
    at: payments
    version: 1.2.0
    errors: 85
    exception: "System.FormatException: The amount '19,90' was not in a correct format."
  - {name: missing index, at: catalog-db, operation: SELECT reviews, latency: 900ms}
  - {name: dead dependency, at: cart, down: true}
  - {name: one customer, at: checkout, customer: globex, latency: 3s}

databases:
  - {name: orders-db, system: postgresql, database: orders, latency: 3ms}
  - {name: catalog-db, system: postgresql, database: catalog, latency: 2ms}

apis:
  - {name: api.parcels.example, latency: 60ms, errors: 0.2}

queues:
  - {name: order-events, system: kafka, delay: 40ms}

services:
  - name: frontend
    language: nodejs
    version: 3.4.1
    instances: 2
    operations:
      - http: GET /
        weight: 35
        calls: [{to: catalog, operation: shop.Catalog/ListProducts}]
      - http: GET /product/{id}
        weight: 35
        calls: [{to: catalog, operation: shop.Catalog/GetProduct}]
      - http: POST /cart
        weight: 15
        calls: [{to: cart, operation: "POST /cart/{user}/items"}]
      - http: POST /checkout
        weight: 15
        calls: [{to: checkout, operation: POST /orders}]

  - name: cart
    version: 1.9.0
    operations:
      - {http: "GET /cart/{user}", latency: 2ms}
      - {http: "POST /cart/{user}/items", latency: 3ms, errors: 0.3}

  - name: catalog
    version: 2.2.7
    instances: 2
    operations:
      - grpc: shop.Catalog/ListProducts
        calls:
          - {to: catalog-db, operation: SELECT products, statement: "SELECT * FROM products ORDER BY rank LIMIT 20"}
      - grpc: shop.Catalog/GetProduct
        calls:
          - {to: catalog-db, operation: SELECT products, statement: "SELECT * FROM products WHERE id = $1"}
          - {to: catalog-db, operation: SELECT reviews, statement: "SELECT * FROM reviews WHERE product_id = $1"}

  - name: checkout
    language: java
    version: 5.0.3
    instances: 2
    operations:
      - http: POST /orders
        latency: 12ms
        calls:
          - {to: cart, operation: "GET /cart/{user}"}
          - {to: payments, operation: POST /charges}
          - {to: orders-db, operation: INSERT orders, statement: "INSERT INTO orders (customer, total) VALUES ($1, $2)"}
          - {to: order-events}

  - name: payments
    language: dotnet
    version: 1.1.12
    instances: 3
    operations:
      - {http: POST /charges, latency: 85ms, errors: 0.5}

  - name: shipping
    language: python
    version: 0.7.2
    operations:
      - consumes: order-events
        latency: 30ms
        calls:
          - {to: api.parcels.example, operation: POST /v1/labels}
          - {to: orders-db, operation: UPDATE orders, statement: "UPDATE orders SET label = $1 WHERE id = $2"}
