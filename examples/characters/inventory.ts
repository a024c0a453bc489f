/** Keeps the bag of each character: its owner's name, and up to three items, or five in a large bag. */

import express from "express";
import Sqlite from "libsql";
import { Participant, Receiver, Reject, SQLiteDatabase } from "message-hub";

const database = new SQLiteDatabase(new Sqlite("inventory.db"));
await database.transaction((db) => {
  db.exec("CREATE TABLE IF NOT EXISTS bags (id INTEGER PRIMARY KEY, owner, free_slots DEFAULT 3, large)");
  db.exec("CREATE TABLE IF NOT EXISTS items (bag INTEGER, name)");
});

const participant = new Participant(database, {
  prepare({ ownMetadata }, db) {
    const reserve = db.prepare("UPDATE bags SET free_slots = free_slots - 1 WHERE id = ? AND free_slots > 0");
    if (reserve.run(ownMetadata.id).changes === 0) throw new Reject("no room in the bag");
  },
  commit({ ownMetadata }, db) {
    db.prepare("INSERT INTO items VALUES (?, ?)").run(ownMetadata.id, ownMetadata.item);
  },
  abort({ ownMetadata }, db) {
    db.prepare("UPDATE bags SET free_slots = free_slots + 1 WHERE id = ?").run(ownMetadata.id);
  },
});

const receiver = new Receiver({ secret: process.env.INVENTORY_SECRET, participant });

// The events of a character arrive in order, so the last name wins.
receiver.on(
  "character.*",
  database.once<{ id: number; name: string }>(({ content }, db) => {
    const sql = "INSERT INTO bags (id, owner) VALUES (?, ?) ON CONFLICT DO UPDATE SET owner = excluded.owner";
    db.prepare(sql).run(content.id, content.name);
  }),
);

receiver.on(
  "bag.enlarge",
  database.once<{ id: number }>(({ content }, db) => {
    const sql = "UPDATE bags SET large = 1, free_slots = free_slots + 2 WHERE id = ? AND large IS NULL";
    if (db.prepare(sql).run(content.id).changes === 0) throw new Reject("there is no larger bag");
  }),
);

receiver.on("records.prune", () => database.prune());

const app = express();
app.use("/hub", receiver.express());
app.get("/bags/:id", async ({ params }, response) => {
  const bag = await database.transaction((db) => {
    const [row] = db.prepare("SELECT owner, free_slots FROM bags WHERE id = ?").all(params.id);
    return (
      row && { ...row, items: db.prepare("SELECT name FROM items WHERE bag = ?").pluck().all(params.id) }
    );
  });
  if (bag) response.json(bag);
  else response.sendStatus(404);
});
app.listen(9103, "127.0.0.1");
