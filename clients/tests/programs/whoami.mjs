// Asks the hub again and again who it is, with no settings of its own, like whoami.py.

import { setTimeout as sleep } from "node:timers/promises";

import { Hub } from "message-hub";

const hub = new Hub({ service: "whoami", timeoutMs: 1000 });
for (;;) {
  try {
    console.log("subject:", (await hub.call("GET", "/session")).subject);
  } catch (error) {
    console.log("failed:", error.message);
  }
  await sleep(50);
}
