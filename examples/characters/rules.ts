/** Computes the sheet of a new character, and replies with it. */

import express from "express";
import { Receiver, Reject } from "message-hub";

const SHEETS = new Map([
  ["fighter", { strength: 16, wisdom: 9 }],
  ["wizard", { strength: 8, wisdom: 17 }],
]);

const receiver = new Receiver({ secret: process.env.RULES_SECRET });

receiver.on<{ role: string }>("sheet.compute", ({ content }) => {
  const sheet = SHEETS.get(content.role);
  if (!sheet) throw new Reject(`the role must be one of: ${[...SHEETS.keys()].join(", ")}`);
  return sheet;
});

express().use("/hub", receiver.express()).listen(9102, "127.0.0.1");
