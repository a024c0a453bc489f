// Makes the call ACTION, `register`, `subscribe`, `schedule` or `update`, with the SETTINGS of a SERVICE, like configure.py.

import { Hub, NotAcceptedError } from "message-hub";

const { ACTION, SERVICE, SETTINGS } = process.env;
const settings = JSON.parse(SETTINGS);
const logger = { warn: (text) => console.log("WARNING", text), error: console.error };

try {
  const hub = new Hub({ service: SERVICE, logger });
  if (ACTION === "register") await hub.register(settings);
  else if (ACTION === "subscribe") await hub.subscribe(`${SERVICE}-events`, settings);
  else if (ACTION === "schedule") await hub.setSchedule(SERVICE, settings);
  else await new Hub({ service: "operator", logger }).updateService(SERVICE, settings);
} catch (error) {
  if (!(error instanceof NotAcceptedError)) throw error;
  console.log("refused:", ...error.errors.map(({ pointer }) => pointer));
}
