// Statements that the application has prepared before `new SQLiteDatabase`.

import assert from "node:assert/strict";
import { DatabaseSync } from "node:sqlite";
import { test } from "node:test";

import Libsql from "libsql";
import { SQLiteDatabase } from "message-hub";

import { deferred } from "./support.mjs";

function open(Driver) {
  const connection = new Driver(":memory:");
  connection.exec("CREATE TABLE effects (name)");

  const select = connection.prepare("SELECT name FROM effects ORDER BY name");
  return {
    connection,
    insert: connection.prepare("INSERT INTO effects VALUES (?)"),
    returning: connection.prepare("INSERT INTO effects VALUES (?) RETURNING name"),
    effects: () => select.all().map(({ name }) => name),
  };
}

for (const Driver of [Libsql, DatabaseSync]) {
  test(`an older statement cannot write in another caller's transaction (${Driver.name})`, async () => {
    const { connection, insert, returning, effects } = open(Driver);
    const unrelated = open(Driver);
    const database = new SQLiteDatabase(connection);
    const [begun, finish] = [deferred(), deferred()];

    const transaction = database.transaction(async () => {
      insert.run("own");
      begun.resolve();
      await finish;
      insert.run("own again");
    });
    await begun;

    for (const write of [
      () => insert.run("other"),
      () => returning.get("other"),
      () => returning.all("other"),
      () => [...returning.iterate("other")],
    ]) {
      assert.throws(write, /in database.transaction/, String(write));
    }
    unrelated.insert.run("unrelated");
    assert.deepEqual([effects(), unrelated.effects()], [["own"], ["unrelated"]]);

    finish.resolve();
    await transaction;
    insert.run("later");
    assert.equal(returning.get("returned").name, "returned");
    assert.deepEqual(effects(), ["later", "own", "own again", "returned"]);
  });

  test(`an older statement cannot write after the rollback of its transaction (${Driver.name})`, async () => {
    const { connection, insert, effects } = open(Driver);
    const database = new SQLiteDatabase(connection);
    const rolledBack = deferred();
    let late;

    const transaction = database.transaction(() => {
      late = rolledBack.then(() => insert.run("late"));
      throw new Error("the work fails");
    });
    await assert.rejects(transaction, /the work fails/);
    rolledBack.resolve();

    await assert.rejects(late, /has ended/);
    assert.deepEqual(effects(), []);
  });

  test(`a method that is bound once the database exists is guarded (${Driver.name})`, async () => {
    const { connection, insert, effects } = open(Driver);
    const database = new SQLiteDatabase(connection);
    const bind = (statement) => statement.run.bind(statement);
    const prepare = (db) => db.prepare("INSERT INTO effects VALUES (?)");
    const methods = [bind(insert), bind(prepare(connection))];
    const rolledBack = deferred();
    let late;

    const transaction = database.transaction((db) => {
      late = [...methods, bind(prepare(db))].map((run) => rolledBack.then(() => run("late")));
      throw new Error("the work fails");
    });
    await assert.rejects(transaction, /the work fails/);
    rolledBack.resolve();

    await Promise.all(late.map((write) => assert.rejects(write, /has ended/)));
    assert.deepEqual(effects(), []);
  });
}
