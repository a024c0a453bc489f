// The application's own SQLite connection, beside the SDK's transactions.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import Libsql from "libsql";
import { Receiver, SQLiteDatabase } from "message-hub";
import { deliver } from "message-hub/testing";

import { deferred, until } from "./support.mjs";

/** Where better-sqlite3, which needs a compiler, differs: an open iterator blocks writes, and two helpers skip `prepare` and `exec`. */
class BetterSqlite {
  #db = new Libsql(":memory:");
  #iterators = new Set();

  get inTransaction() {
    return this.#db.inTransaction;
  }

  exec(sql) {
    this.#whenIdle(() => this.#db.exec(sql));
  }

  pragma = (source) => this.#db.pragma(source);
  transaction = (work) => this.#db.transaction(work);

  prepare(sql) {
    const statement = this.#db.prepare(sql);
    return {
      all: (...values) => statement.all(...values),
      run: (...values) => this.#whenIdle(() => statement.run(...values)),
      iterate: () => this.#iterate(statement),
    };
  }

  *#iterate(statement) {
    this.#iterators.add(statement);
    try {
      yield* statement.all();
    } finally {
      this.#iterators.delete(statement);
    }
  }

  #whenIdle(work) {
    if (this.#iterators.size > 0) throw new TypeError("This database connection is busy executing a query");
    return work();
  }
}

function setUp(connection = new Libsql(":memory:")) {
  const database = new SQLiteDatabase(connection);
  connection.exec("CREATE TABLE effects (name UNIQUE ON CONFLICT ROLLBACK)");

  const select = connection.prepare("SELECT name FROM effects ORDER BY name");
  return {
    connection,
    database,
    insert: connection.prepare("INSERT INTO effects VALUES (?)"),
    effects: () => select.all().map(({ name }) => name),
  };
}

/** Resolves to a function that ends the transaction, with a last step if it gets one. */
async function begin(database) {
  const [begun, lastStep] = [deferred(), deferred()];
  const transaction = database.transaction(async (db) => {
    db.exec("INSERT INTO effects VALUES ('own')");
    begun.resolve();
    (await lastStep)?.();
  });

  await begun;
  return (step) => {
    lastStep.resolve(step);
    return transaction;
  };
}

function fail() {
  throw new Error("the work fails");
}

for (const [failure, sibling] of [
  ["fails", async () => fail()],
  ["times out", () => {}],
]) {
  test(`a prepared statement is refused after its handler ${failure}`, async () => {
    const { database, insert, effects } = setUp();
    const rolledBack = deferred();
    let late;

    const handler = database.once(() => {
      late = rolledBack.then(() => insert.run("late"));
      return Promise.all([late, sibling()]);
    });
    await assert.rejects(deliver(new Receiver({ handlerTimeoutMs: 200 }).on("a", handler), "a"));
    rolledBack.resolve();

    await assert.rejects(late, /has ended/);
    assert.deepEqual(effects(), []);
  });
}

test("a prepared statement is refused after the rollback of its savepoint", async () => {
  const { database, insert, effects } = setUp();
  const rolledBack = deferred();
  let late;

  await database.transaction(async () => {
    const nested = database.transaction(() => {
      late = rolledBack.then(() => insert.run("late"));
      fail();
    });
    await nested.catch(rolledBack.resolve);
    await assert.rejects(late, /has ended/);
    insert.run("outer");
  });
  assert.deepEqual(effects(), ["outer"]);
});

test("nothing is written after SQLite has rolled back by itself", async () => {
  const { connection, database, insert, effects } = setUp(new BetterSqlite());

  const transaction = database.transaction(() => {
    insert.run("twice");
    assert.throws(() => insert.run("twice"), /UNIQUE/);
    assert.throws(() => insert.run("alone"), /has ended/);
    connection.transaction(() => insert.run("in a new transaction"))();
  });
  await assert.rejects(transaction, /has ended/);
  assert.deepEqual(effects(), []);
});

test("an iterator cannot begin to write after the rollback", async () => {
  const { database, effects } = setUp();
  let rows;

  const transaction = database.transaction((db) => {
    rows = db.prepare("INSERT INTO effects VALUES ('late') RETURNING name").iterate();
    fail();
  });
  await assert.rejects(transaction, /the work fails/);
  assert.throws(() => [...rows], /has ended/);
  assert.deepEqual(effects(), []);
});

test("work that outlives its transaction writes after a commit, or in a transaction of its own", async () => {
  const { database, insert, effects } = setUp();
  const ended = deferred();
  const late = [];

  await database.transaction(() => void late.push(ended.then(() => insert.run("committed"))));
  const failing = database.transaction(() => {
    late.push(late[0].then(() => database.transaction(() => insert.run("failed"), { within: null })));
    fail();
  });
  await assert.rejects(failing);
  ended.resolve();

  await Promise.all(late);
  assert.deepEqual(effects(), ["committed", "failed"]);
});

test("a transaction's own COMMIT on the bare connection waits for the end of the block", async () => {
  const { connection, database, insert, effects } = setUp();
  const commit = connection.prepare("COMMIT");

  const transaction = database.transaction(() => {
    insert.run("early");
    connection.exec("COMMIT");
    commit.run();
    fail();
  });
  await assert.rejects(transaction, /the work fails/);
  assert.deepEqual(effects(), []);
});

test("another caller can only read during a transaction", async () => {
  const { connection, database, effects } = setUp();
  const end = await begin(database);

  for (const sql of [
    "ROLLBACK",
    "COMMIT",
    "/* ; */ end",
    "SAVEPOINT other",
    "CREATE TABLE other (name)",
    "SELECT 1; DROP TABLE effects",
    "SELECT 1 AS [it's]; DROP TABLE effects; SELECT 'a'",
    "WITH a AS (SELECT 1) REPLACE INTO effects SELECT * FROM a",
    "PRAGMA user_version = 7",
    "PRAGMA main.user_version(7)",
    "PRAGMA optimize",
  ]) {
    assert.throws(() => connection.exec(sql), /in database.transaction/, sql);
    assert.throws(() => connection.prepare(sql).run(), /in database.transaction/, sql);
  }

  for (const sql of [
    "-- DELETE\n select '; DELETE ';",
    "WITH a AS (SELECT replace('a', 'a', 'b')) SELECT * FROM a",
    "VALUES (1)",
    "EXPLAIN QUERY PLAN SELECT * FROM effects",
    "PRAGMA user_version",
    "PRAGMA main.table_info('effects')",
  ]) {
    assert.equal(connection.prepare(sql).all().length, 1, sql);
  }

  await end();
  assert.deepEqual(effects(), ["own"]);
});

for (const Driver of [Libsql, BetterSqlite]) {
  test(`the method pragma is guarded like a statement (${Driver.name})`, async () => {
    const { connection, database } = setUp(new Driver(":memory:"));
    const [begun, finish] = [deferred(), deferred()];
    const transaction = database.transaction((db) => {
      begun.resolve(db);
      return finish;
    });

    const db = await begun;
    db.pragma("user_version = 1");
    assert.throws(() => connection.pragma("user_version = 2"), /in database.transaction/);
    assert.equal(connection.pragma("user_version")[0].user_version, 1);

    finish.resolve();
    await transaction;
    assert.throws(() => db.pragma("user_version = 3"), /has ended/);
  });
}

for (const via of ["db", "connection"]) {
  for (const [ending, end] of [
    ["throws", fail],
    ["returns", () => {}],
  ]) {
    test(`a transaction that ${ending} with an open iterator of ${via} is rolled back`, async () => {
      const { connection, database, insert, effects } = setUp(new BetterSqlite());
      let rows;

      const transaction = database.transaction((db) => {
        insert.run("own");
        rows = { db, connection }[via].prepare("SELECT * FROM effects").iterate();
        rows.next();
        end();
      });
      await assert.rejects(transaction, /the work fails|is busy/);
      assert.throws(() => rows.next(), /has ended/);

      await database.transaction(() => insert.run("next"));
      assert.deepEqual(effects(), ["next"]);
    });
  }
}

test("a rollback waits for another caller's iterator, and no write slips in", async () => {
  const { connection, database, insert, effects } = setUp(new BetterSqlite());
  const end = await begin(database);
  const rows = connection.prepare("VALUES (1), (2)").iterate();
  rows.next();

  const rolledBack = assert.rejects(end(fail), /the work fails/);
  await setImmediate();
  assert.equal([...rows].length, 1);
  assert.throws(() => insert.run("lost"), /in database.transaction/);

  await rolledBack;
  insert.run("later");
  assert.deepEqual([connection.inTransaction, effects()], [false, ["later"]]);
});

test("an iterator that waits for the next transaction does not block it for ever", async () => {
  const { connection, database, effects } = setUp(new BetterSqlite());
  const end = await begin(database);
  const rows = connection.prepare("VALUES (1), (2)").iterate();
  rows.next();

  await Promise.all([
    assert.rejects(end(fail), /the work fails/),
    assert.rejects(database.transaction(effects), /is busy/),
  ]);
  rows.return();

  await until(() => !connection.inTransaction);
  assert.deepEqual(await database.transaction(effects), []);
});

test("a connection gets a busy timeout unless it has its own", () => {
  for (const [own, expected] of [
    [0, 5000],
    [70, 70],
  ]) {
    const connection = new Libsql(":memory:");
    connection.exec(`PRAGMA busy_timeout = ${own}`);

    new SQLiteDatabase(connection);

    assert.equal(connection.prepare("PRAGMA busy_timeout").get().timeout, expected);
  }
});
