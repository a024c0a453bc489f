// Sends numbers from eight workers until the file `stop` exists, like burst.py.

import { existsSync } from "node:fs";

import { Hub } from "message-hub";

const hub = new Hub({ service: "burst", timeoutMs: 120_000 });
let next = 0;

async function work() {
  while (!existsSync("stop")) {
    const number = next++;
    console.log(`sent ${number} ${await hub.send(process.env.SERVICE, "number", number)}`);
  }
}

await Promise.all(Array.from({ length: 8 }, work));
