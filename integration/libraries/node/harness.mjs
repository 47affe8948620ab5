// What the applications for Node share: the SDK, and the truth (see ../run.py).

import { execFile } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { promisify } from "node:util";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import { registerInstrumentations } from "@opentelemetry/instrumentation";
import { defaultResource, resourceFromAttributes } from "@opentelemetry/resources";
import { BatchSpanProcessor, NodeTracerProvider } from "@opentelemetry/sdk-trace-node";

// Instrumentations patch the modules that this loads after `instrument`.
export const require = createRequire(import.meta.url);

// Starts the SDK. Returns a function that exports the last spans and ends the process.
export function instrument(service, instrumentations) {
  const provider = new NodeTracerProvider({
    resource: defaultResource().merge(resourceFromAttributes({ "service.name": service })),
    spanProcessors: [new BatchSpanProcessor(new OTLPTraceExporter())],
  });
  provider.register();
  registerInstrumentations({ instrumentations });
  return async () => {
    await provider.shutdown();
    process.exit();
  };
}

export function count(service, endpoint, failed) {
  console.log(JSON.stringify({ service, endpoint, failed }));
}

// Serves `handler` while another process, which has no instrumentation, requests each of `paths`.
export async function serve(handler, paths) {
  const server = require("node:http").createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  const urls = paths.map((path) => `http://127.0.0.1:${server.address().port}${path}`);
  const client = "for (const url of process.argv.slice(1)) await (await fetch(url)).text()";
  await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", client, ...urls]);
  await promisify(server.close).call(server);
}
