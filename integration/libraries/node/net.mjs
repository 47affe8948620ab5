// Express, with the instrumentations for it, `http` and `net`. Like a database driver, it connects outside any request,
// which gives root spans `tcp.connect`.

import { once } from "node:events";
import { ExpressInstrumentation } from "@opentelemetry/instrumentation-express";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { NetInstrumentation } from "@opentelemetry/instrumentation-net";
import { count, instrument, require, serve } from "./harness.mjs";

const exit = instrument("chat", [new HttpInstrumentation(), new ExpressInstrumentation(), new NetInstrumentation()]);
const net = require("node:net");

const database = net.createServer((socket) => socket.write("hello")).listen(0, "127.0.0.1");
await once(database, "listening");
const connect = (port = database.address().port) =>
  new Promise((ended) => {
    const socket = net.connect(port, "127.0.0.1").on("error", ended).on("data", () => ended(socket));
  });

const application = require("express")().set("env", "test");
application.get("/rooms/:id", async (request, response) => {
  await connect();
  const { id } = request.params;
  count("chat", "GET /rooms/:id", id === "broken");
  if (id === "broken") throw new Error("no database");
  response.sendStatus(id === "unknown" ? 404 : 200);
});

const pool = await Promise.all(Array.from({ length: 5 }, () => connect()));
await serve(application, Array(5).fill(["/rooms/1", "/rooms/2", "/rooms/unknown", "/rooms/broken"]).flat());
// A replica is down. The local port of an open connection stands for it: it is ours, and refuses connections.
for (let i = 0; i < 10; i++) await connect(pool[0].localPort);
await exit();
