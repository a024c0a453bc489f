// Signals or compensates on a second connection. Its wait for SQLite's lock would block the test's thread.

import { once } from "node:events";
import { parentPort, workerData } from "node:worker_threads";

import Sqlite from "libsql";
import { SQLiteDatabase } from "message-hub";

import { payments } from "./payments.mjs";

const connection = new Sqlite(workerData, { timeout: 60_000 });
const { compensate, confirm } = payments(new SQLiteDatabase(connection), (tx, sql) => tx.exec(sql));

async function confirmInOwnTransaction(id) {
  // Deferred, so it is the signal that takes the lock.
  connection.exec("BEGIN");
  const wasInTime = await confirm(connection, id);
  connection.exec("COMMIT");
  return wasInTime;
}

parentPort.postMessage("ready");
for (;;) {
  const [{ type, id }] = await once(parentPort, "message");
  parentPort.postMessage("begun");
  parentPort.postMessage(await (type ? compensate(type, id) : confirmInOwnTransaction(id)));
}
