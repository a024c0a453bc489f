/** Computes the sheet of a new character, and replies with it. */

import Fastify from "fastify";
import { Receiver } from "message-hub";
import { z } from "zod";

const SHEETS = {
  fighter: { strength: 16, wisdom: 9 },
  wizard: { strength: 8, wisdom: 17 },
};

const SheetRequest = z.object({ role: z.enum(["fighter", "wizard"]) });

const receiver = new Receiver({ secret: process.env.RULES_SECRET });
receiver.on("sheet.compute", SheetRequest, ({ content }) => SHEETS[content.role]);

const app = Fastify();
app.register(receiver.fastify(), { prefix: "/hub" });
await app.listen({ host: "127.0.0.1", port: 9102 });
