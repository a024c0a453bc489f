// Knows only RabbitMQ, like amqp_service.py.

import { once } from "node:events";
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { connect } from "amqplib";

const { BROKER, QUEUE } = process.env;
let number = 0;

async function publish(channel) {
  for (;;) {
    const headers = { key: `${Math.floor(number / 20)}-${number % 2}` };
    channel.sendToQueue(QUEUE, Buffer.from(`${number}`), {
      messageId: `${number}`,
      headers,
      persistent: true,
    });
    await channel.waitForConfirms();
    number++;

    if (existsSync("stop")) {
      console.log(`published ${number}`);
      process.exit();
    }
    await sleep(20);
  }
}

async function consume(channel) {
  await channel.consume(QUEUE, (message) => {
    const { headers, messageId } = message.properties;
    console.log(`got ${message.content} ${headers["hub-ordering-key"]} ${messageId}`);
    channel.ack(message);
  });
  await once(channel, "close");
}

const work = { publish, consume }[process.argv[2]];
const report = (error) => console.log(`reconnecting: ${error.message}`);
for (;;) {
  try {
    const connection = (await connect(BROKER)).on("error", report);
    await work((await connection.createConfirmChannel()).on("error", report));
  } catch (error) {
    report(error);
  }
  await sleep(500);
}
