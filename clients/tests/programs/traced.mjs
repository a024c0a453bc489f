// A shop and its mail service with OpenTelemetry. An order goes through the outbox table to the topic `orders`.

import { createRequire } from "node:module";

import { context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { OTLPTraceExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import Fastify from "fastify";
import Sqlite from "libsql";
import { Hub, outgoing, Receiver, Reject, SQLiteDatabase } from "message-hub";

const spanProcessors = [new SimpleSpanProcessor({ exporter: new OTLPTraceExporter() })];
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors }));
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
new HttpInstrumentation({ disableIncomingRequestInstrumentation: true });
// The instrumentation patches a module when it is next required.
createRequire(import.meta.url)("node:http");

const database = new SQLiteDatabase(new Sqlite("shop.db", { timeout: 30_000 }));
const mail = new Hub({ service: "mail" });
const receiver = new Receiver({ secret: process.env.SECRET });

receiver.on("invoice", () => mail.send("archive", "copy", null));
receiver.on("copy", ({ metadata }) => {
  console.log(`copy of ${metadata.correlation_id}`);
  throw new Reject("the archive is full");
});

const app = Fastify();
app.register(receiver.fastify(), { prefix: "/hub" });
app.post("/orders", () =>
  trace.getTracer("shop").startActiveSpan("POST /orders", async (span) => {
    const metadata = { correlation_id: "order-7" };
    await database.transaction((db) => outgoing(db).publish("orders", "order", null, { metadata }));
    span.end();
    return "placed";
  }),
);

const url = await app.listen({ host: "127.0.0.1", port: 0 });
await mail.register({ url: `${url}/hub`, signing_secret: process.env.SECRET });
console.log(`listening at ${url}`);
await new Hub({ service: "archive" }).consume(receiver);
