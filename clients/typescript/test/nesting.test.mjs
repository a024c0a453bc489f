// Which transaction a call belongs to.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import fastq from "fastq";
import Sqlite from "libsql";
import { Database, Receiver, SQLiteDatabase } from "message-hub";
import { deliver } from "message-hub/testing";

import { deferred } from "./support.mjs";

function setUp(options) {
  const connection = new Sqlite(":memory:");
  connection.exec("CREATE TABLE effects (name)");
  const database = new SQLiteDatabase(connection);
  return {
    connection,
    database,
    receiver: new Receiver(options),
    write: (name, within) =>
      database.transaction((db) => void db.exec(`INSERT INTO effects VALUES ('${name}')`), { within }),
    effects: () => connection.prepare("SELECT name FROM effects ORDER BY name").pluck().all(),
  };
}

function advanceClock(t) {
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 6000);
}

// Each of these three warnings appears once in a process, so their tests come first.
test("a rollback warns if it undoes a call that has not named its transaction", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const { database, write } = setUp();
  const fail = () => Promise.reject(new Error());

  await database.transaction(() => write("kept"));
  await assert.rejects(database.transaction((db) => write("named", db).then(fail)));
  await assert.rejects(database.transaction(() => database.transaction(fail)));
  assert.equal(warn.mock.callCount(), 0);

  await assert.rejects(database.transaction(() => write("unnamed").then(fail)));
  assert.match(warn.mock.calls[0]?.arguments[0], /has undone.*within: null/);
});

test("a rollback warns if it undoes a write through the bare connection of SQLite", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const { connection, database, effects } = setUp();
  const sql = "INSERT INTO effects VALUES ('a')";
  const failAfter = (work) =>
    assert.rejects(
      database.transaction((db) => {
        work(db);
        throw new Error();
      }),
    );

  await database.transaction(() => void connection.exec(sql));
  await failAfter((db) => db.exec(sql));
  await failAfter(effects);
  assert.equal(warn.mock.callCount(), 0);

  await failAfter(() => connection.exec(sql));
  assert.match(warn.mock.calls[0]?.arguments[0], /has undone a write.*within: null/);
});

test("a timer that commits long after the rollback of its transaction warns", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const { database, write } = setUp();
  const rolledBack = deferred();
  let late;

  const failing = database.transaction(() => {
    late = rolledBack.then(() => write("late"));
    throw new Error();
  });
  await assert.rejects(failing);
  advanceClock(t);
  rolledBack.resolve();

  await late;
  assert.match(warn.mock.calls[0]?.arguments[0], /commits by itself.*within/);
});

test("a call that the transaction awaits is rolled back with it", async () => {
  const { database, write, effects } = setUp();
  const other = setUp().database;

  const outer = database.transaction(async () => {
    const later = write("a");
    await write("b")
      .then(() => write("c"))
      .finally(() => {});
    await Promise.all([write("d"), Promise.allSettled([write("e")])]);
    await Promise.race([write("f"), deferred()]);
    await other.transaction(() => write("g"));
    await later;
    throw new Error(effects().join(""));
  });

  await assert.rejects(outer, /abcdefg/);
  assert.deepEqual(effects(), []);
});

for (const fails of [true, false]) {
  test(`another message's job in a shared queue ${fails ? "fails with" : "follows"} the transaction that started the queue`, async () => {
    const { database, receiver, write, effects } = setUp();
    const queue = fastq.promise((job) => job(), 1);
    const [started, queued, running] = [deferred(), deferred(), deferred()];

    receiver.on(
      "a",
      database.once(async () => {
        started.resolve();
        await queue.push(() => queued);
        await running;
        await setImmediate();
        if (fails) throw new Error("a fails");
      }),
    );
    receiver.on("b", () => {
      queued.resolve();
      return queue.push(() => {
        running.resolve();
        return write("b");
      });
    });

    const [, b] = await Promise.allSettled([
      deliver(receiver, "a"),
      started.then(() => deliver(receiver, "b")),
    ]);
    assert.deepEqual([b.status, effects()], fails ? ["rejected", []] : ["fulfilled", ["b"]]);
  });
}

test("once in a shared queue does not join the transaction of another message", async () => {
  const { database, receiver, write, effects } = setUp();
  const queue = fastq.promise((job) => job(), 1);
  const [started, queued] = [deferred(), deferred()];

  receiver.on(
    "a",
    database.once(async () => {
      started.resolve();
      await queue.push(() => queued);
      await setImmediate();
      throw new Error("a fails");
    }),
  );
  receiver.on("b", (message) => {
    queued.resolve();
    return queue.push(() => database.once(() => write("b"))(message));
  });

  await Promise.all([
    assert.rejects(deliver(receiver, "a"), /a fails/),
    started.then(() => deliver(receiver, "b")),
  ]);
  assert.deepEqual(effects(), ["b"]);
});

for (const [form, pass] of [
  ["another message", (message) => message],
  ["a copy of another message", (message) => ({ ...message })],
]) {
  test(`once for ${form} does not join a handler that awaits it`, async () => {
    const { database, receiver, write } = setUp();
    const [queued, result] = [deferred(), deferred()];

    receiver.on(
      "a",
      database.once(async () => {
        const job = await queued;
        result.resolve(await job().catch((error) => error));
        throw new Error("a fails");
      }),
    );
    receiver.on("b", (message) => {
      queued.resolve(() => database.once(() => write("b"))(pass(message)));
      return result;
    });

    await Promise.all([
      assert.rejects(deliver(receiver, "a"), /a fails/),
      assert.rejects(deliver(receiver, "b"), /a second transaction/),
    ]);
  });
}

test("a transaction's own job in a queue must name its connection", async () => {
  const { database, write, effects } = setUp();
  const queue = fastq.promise((job) => job(), 1);

  await database.transaction(async (db) => {
    await assert.rejects(
      queue.push(() => write("implicit")),
      /pass { within: connection }/,
    );
    await assert.rejects(write("own", null), /would wait for ever/);
    await queue.push(() => write("explicit", db));
  });
  assert.deepEqual(effects(), ["explicit"]);
});

for (const [failure, end] of [
  ["throws", () => new Error()],
  ["times out", deferred],
]) {
  test(`a timer works again soon after the handler that started it ${failure}`, async (t) => {
    const { database, receiver, write, effects } = setUp({ handlerTimeoutMs: 500 });
    const jobs = [];
    receiver.on(
      "a",
      database.once(() => {
        const timer = setInterval(() => jobs.pop()?.(), 1);
        t.after(() => clearInterval(timer));
        return end();
      }),
    );

    await assert.rejects(deliver(receiver, "a"));
    const tick = () => new Promise((resolve) => jobs.push(() => resolve(write("tick"))));
    await assert.rejects(tick(), /has ended/);

    advanceClock(t);
    await tick();
    assert.deepEqual(effects(), ["tick"]);
  });
}

test("a branch of Promise.all cannot commit, however long after the rollback", async (t) => {
  const { database, write } = setUp();
  const [rolledBack, result] = [deferred(), deferred()];
  async function branch() {
    await rolledBack;
    result.resolve(await write("late").catch(String));
  }

  await assert.rejects(database.transaction(() => Promise.all([branch(), Promise.reject(new Error())])));
  advanceClock(t);
  rolledBack.resolve();
  assert.match(await result, /has ended/);
});

test("a handler cannot begin a transaction after its timeout", async () => {
  const { receiver, write, effects } = setUp({ handlerTimeoutMs: 10 });
  const [timedOut, result] = [deferred(), deferred()];
  receiver.on("a", async () => {
    await timedOut;
    result.resolve(await write("late").catch(String));
  });

  await assert.rejects(deliver(receiver, "a"), /timed out/);
  timedOut.resolve();
  assert.match(await result, /timed out/);
  assert.deepEqual(effects(), []);
});

test("a handler that blocks the event loop past its timeout does not commit", async () => {
  const { database, receiver, effects } = setUp({ handlerTimeoutMs: 200 });
  receiver.on(
    "a",
    database.once((_, db) => {
      db.exec("INSERT INTO effects VALUES ('slow')");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
    }),
  );

  await assert.rejects(deliver(receiver, "a"), /timed out/);
  assert.deepEqual(await database.transaction(effects), []);
});

test("a write through the bare connection of SQLite cannot slip into another caller's transaction", async () => {
  const { connection, database, effects } = setUp();
  const insert = connection.prepare("INSERT INTO effects VALUES (?)");
  const [begun, finish] = [deferred(), deferred()];

  const open = database.transaction(async (db) => {
    insert.run("own");
    begun.resolve(db);
    await finish;
  });
  const db = await begun;
  assert.throws(() => insert.run("other"), /in database.transaction/);
  assert.throws(() => connection.exec("DELETE FROM effects"), /in database.transaction/);
  db.prepare("INSERT INTO effects VALUES (?)").run("named");
  assert.deepEqual(effects(), ["named", "own"]);

  finish.resolve();
  await open;
  insert.run("later");
  assert.deepEqual(effects(), ["later", "named", "own"]);
});

test("the transaction of an adapter without a guard refuses use after its end", async () => {
  class Transaction {
    #rows = [];

    insert(row) {
      return this.#rows.push(row);
    }
  }
  const database = new Database({
    dialect: "postgres",
    transaction: (work) => work(new Transaction()),
    query: () => [],
  });

  const [ended, bound] = await database.transaction((tx) => {
    assert.equal(tx.insert("kept"), 1);
    return [tx, tx.insert.bind(tx)];
  });
  assert.throws(() => ended.insert("late"), /has ended/);
  assert.throws(() => bound("late"), /has ended/);
});
