// Next.js with Node's HTTP instrumentation. The outer server span is named `GET`; only the one of Next.js inside it
// is named by the route. `make full-test-tools` builds the pages in next/.

import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { count, instrument, require, serve } from "./harness.mjs";

process.env.NODE_ENV = "production";
const exit = instrument("storefront", [new HttpInstrumentation()]);
require("node:http");
const application = require("next")({ dir: `${import.meta.dirname}/next`, quiet: true });
await application.prepare();
const handle = application.getRequestHandler();

const routes = {
  "/products/1": "/products/[id]",
  "/products/unknown": "/products/[id]",
  "/products/broken": "/products/[id]",
  "/api/orders/1": "/api/orders/[id]",
  "/api/orders/unknown": "/api/orders/[id]",
  "/api/orders/busy": "/api/orders/[id]",
  "/api/orders/broken": "/api/orders/[id]",
};
await serve((request, response) => {
  const endpoint = `GET ${routes[request.url]}`;
  response.on("close", () => count("storefront", endpoint, response.statusCode >= 500));
  handle(request, response);
}, Array(3).fill(Object.keys(routes)).flat());
await exit();
