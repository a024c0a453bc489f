// Sends from CALLERS callers, or consumes if there are none, like client.py: `client.mjs hub|rabbitmq`.

import { readFileSync } from "node:fs";
import { promisify } from "node:util";

const { URL: url, NAME: name, CALLERS, CONTENTS, PREFETCH } = process.env;
const contents = JSON.parse(readFileSync(CONTENTS));
let done = 0;

const count = () => void done++;

async function useHub() {
  const { Hub, Receiver } = await import("message-hub");
  const hub = new Hub({ service: name, url });
  const receiver = new Receiver();
  receiver.on("order", count);
  return { send: (content) => hub.send(name, "order", content), consume: () => hub.consume(receiver) };
}

async function useRabbitMQ() {
  const { connect } = await import("amqplib");
  const channel = await (await connect(url, { noDelay: true })).createConfirmChannel();
  const sendToQueue = promisify(channel.sendToQueue.bind(channel));
  await channel.prefetch(Number(PREFETCH));
  return {
    send: (content) => sendToQueue(name, Buffer.from(JSON.stringify(content)), { persistent: true }),
    consume: () =>
      channel.consume(name, (message) => {
        count(JSON.parse(message.content));
        channel.ack(message);
      }),
  };
}

const { send, consume } = await (process.argv[2] === "hub" ? useHub() : useRabbitMQ());

async function caller(_, first) {
  for (let next = first; ; next++) count(await send(contents[next % contents.length]));
}

setInterval(() => process.stdout.write(`${done}\n`), 20);
await (Number(CALLERS) ? Promise.all(Array.from({ length: Number(CALLERS) }, caller)) : consume());
