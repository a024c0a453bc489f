/** Runs the real hub for tests. */

import { execFile, spawn, type ChildProcessWithoutNullStreams } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual, promisify } from "node:util";

import { refuseUnknown } from "../config.js";
import { Hub } from "../hub.js";
import { path } from "../paths.js";
import type { Receiver } from "../receiver.js";
import type { SignalOptions } from "../sagas.js";
import type { Schemas } from "../schema.js";
import { sleep } from "../timers.js";
import { Failures } from "./failures.js";
import { OpenSagas } from "./open-sagas.js";
import { Relay } from "./relay.js";
import { findSaga, type SagaSearch } from "./saga-search.js";

const POLL_MS = 20;
const TIMEOUT_MS = 30_000;

type Saga = Schemas["SagaView"];
type SagaWait = SagaSearch & { timeoutMs?: number };

/**
 * An empty hub on free ports. `token` has every scope, and can act as any service.
 *
 * The program is MESSAGE_HUB_BIN, that of the package `message-hub-server`, or `message-hub` on the PATH.
 */
export class HubServer {
  readonly #clients: Hub[] = [];
  readonly #consumers: Promise<void>[] = [];
  readonly #relays: Relay[] = [];
  readonly #closing = new AbortController();
  readonly #undoRedirects: (() => void)[] = [];
  readonly #failures = new Failures();
  readonly #openSagas = new OpenSagas();

  private constructor(
    readonly url: string,
    readonly token: string,
    readonly folder: string,
    private readonly stop: () => Promise<void>,
  ) {}

  static async start({ nodes = 1 } = {}): Promise<HubServer> {
    const folder = await mkdtemp(join(tmpdir(), "message-hub-"));
    const args = ["dev", "--no-demo", "--port=0", `--nodes=${nodes}`, `--data=${join(folder, "data")}`];
    // Little environment: the application's DATABASE_URL or SECRET_KEY is not meant for the hub.
    // Without HOME, `dev` also writes no file by which other clients would find it.
    const child = spawn(findProgram(), args, { env: { PATH: process.env.PATH } });
    const closed = new Promise((resolve) => child.on("close", resolve));
    const kill = () => void child.kill();
    process.on("exit", kill);
    const stop = async () => {
      process.off("exit", kill);
      kill();
      await closed;
      await rm(folder, { recursive: true, force: true });
    };
    try {
      return new HubServer(...(await waitForStart(child)), folder, stop);
    } catch (error) {
      await stop();
      throw error;
    }
  }

  /** The environment variables that point a client at this hub. */
  get env(): Record<string, string> {
    return { MESSAGE_HUB_URL: this.url, MESSAGE_HUB_TOKEN: this.token };
  }

  /** A client that is closed with the hub. */
  client(service: string): Hub {
    const client = new Hub({ service, url: this.url, token: this.token });
    this.#clients.push(client);
    return client;
  }

  /** Points a client at this hub until it is closed, such as one that the application creates at import. */
  connect(client: Hub): void {
    this.#undoRedirects.unshift(client.redirect(this.url, this.token));
    this.#clients.push(client);
  }

  /**
   * Consumes the messages of a pull service in the background, until the hub is closed.
   *
   * With `throwErrors`, `waitUntilIdle` or else `close` throws a handler's error, except `Retry`, `Snooze`
   * and `Reject`.
   * So it does for a message that the hub retries because the receiver cannot read it.
   */
  consume(service: string, receiver: Receiver, { throwErrors = false } = {}): void {
    if (throwErrors) receiver.handlers.onError = (error, message) => this.#failures.observe(error, message);

    this.#consumers.push(this.client(service).consume(receiver, { signal: this.#closing.signal }));
  }

  /** Sends the rows of a database's `hub_outgoing` as `sender`, until the hub is closed. */
  relay(databaseUrl: string, { sender = "test" } = {}): void {
    // libsql writes a path as `file:app.db`.
    this.#relays.push(new Relay(findProgram(), databaseUrl.replace(/^file:(\/\/)?/, ""), sender, this.env));
  }

  /** Runs a command against this hub, such as `run("apply", "-f", "hub.yaml")`. Resolves to its output. */
  async run(...args: string[]): Promise<string> {
    return (await promisify(execFile)(findProgram(), args, { env: { ...process.env, ...this.env } })).stdout;
  }

  /** Signals a step, as soon as the relays have sent their rows, one of which may start the saga. */
  async signalSaga(step: string, { value, reject, ...search }: SignalOptions & SagaWait): Promise<Saga> {
    const { id } = await this.#awaitSaga(search);
    return this.client("operator").signalSaga(step, { id, value, reject });
  }

  /** Aborts a saga, as soon as the relays have sent their rows. */
  async abortSaga(search: SagaWait): Promise<Saga> {
    const { id } = await this.#awaitSaga(search);
    return this.client("operator").abortSaga({ id });
  }

  /** Waits until a saga waits at the step, and then ends that wait as its timeout would. */
  async expireWait(step: string, search: SagaWait): Promise<Saga> {
    const { id } = await this.#awaitSaga(search, (saga) => {
      const found = saga.steps.find(({ name, wait }) => name === step && wait);
      if (!found) throw new Error(`the saga ${saga.id} has no step ${step} that waits`);

      // If the saga has gone past the wait, the hub's refusal says so.
      return saga.status !== "running" || !["pending", "running"].includes(found.status);
    });
    return this.client("operator").call("POST", path("sagas", id, "expire"), { step });
  }

  /**
   * Waits until no saga runs, and no relay, service or topic has an open message.
   * It does not wait for held messages, or for a saga that waits for a signal.
   */
  async waitUntilIdle({ timeoutMs = TIMEOUT_MS } = {}): Promise<void> {
    const operator = this.client("operator");
    const deadline = performance.now() + timeoutMs;
    let previous: unknown;
    for (;;) {
      const unsent = await Promise.all(this.#relays.map((relay) => relay.unsent()));
      const sagas = await this.#openSagas.read(operator);
      const { items } = await operator.call<Schemas["ServicePage"]>("GET", "/services?limit=1000");
      const backlogs = await Promise.all(
        items.map(({ name }) => operator.call<Schemas["BacklogView"]>("GET", `/services/${name}/backlog`)),
      );
      const open = backlogs
        .filter(({ depth }) => depth > 0)
        .map(({ service, depth }) => `${service}: ${depth}`)
        .concat(
          sagas.map((id) => `saga ${id}`),
          ...unsent,
        );
      if (open.length > 0) await this.#failures.checkUnhandled(operator);
      this.#failures.throwFirst();

      // A handler may send to a service that was read already, so only two equal readings count.
      if (open.length === 0 && isDeepStrictEqual(backlogs, previous)) return;
      if (performance.now() > deadline)
        throw new Error(`messages or sagas are still open: ${open.join(", ")}`);
      previous = backlogs;
      await sleep(POLL_MS);
    }
  }

  /** Stops the hub, and deletes its data. */
  async close(): Promise<void> {
    for (const client of this.#clients) client.close();
    this.#closing.abort();
    try {
      await Promise.all([...this.#consumers, ...this.#relays.splice(0).map((relay) => relay.close())]);
    } finally {
      // Only now, because handlers may send until their consumers have stopped.
      for (const undo of this.#undoRedirects.splice(0)) undo();
      await this.stop();
    }
    this.#failures.throwFirst();
  }

  async #awaitSaga(
    { key, id, sender, timeoutMs = TIMEOUT_MS, ...rest }: SagaWait,
    isReady: (saga: Saga) => boolean = () => true,
  ): Promise<Saga> {
    refuseUnknown(rest);
    const operator = this.client("operator");
    const deadline = performance.now() + timeoutMs;
    for (;;) {
      const [unsent] = (await Promise.all(this.#relays.map((relay) => relay.unsent()))).flat();
      const saga = await findSaga(operator, { key, id, sender });
      if (saga && !unsent && isReady(saga)) return saga;

      this.#failures.throwFirst();
      if (performance.now() > deadline) {
        const reason = saga ? `it is still at the step ${saga.step}` : "no saga has this key";
        throw new Error(`gave up waiting for the saga ${id ?? key}: ${unsent ?? reason}`);
      }
      await sleep(POLL_MS);
    }
  }
}

function findProgram(): string {
  if (process.env.MESSAGE_HUB_BIN) return process.env.MESSAGE_HUB_BIN;

  // The ESM build has neither `require` nor `__dirname`.
  const paths = [process.cwd(), ...(typeof __dirname === "string" ? [__dirname] : [])];
  try {
    return createRequire(process.execPath).resolve("message-hub-server/bin/message-hub", { paths });
  } catch {
    return "message-hub";
  }
}

/** `dev` prints its addresses and a token once it is ready, and ends by itself if that takes a minute. */
function waitForStart(child: ChildProcessWithoutNullStreams): Promise<[url: string, token: string]> {
  return new Promise((resolve, reject) => {
    let stdout = "";
    let stderr = "";
    child.stderr.setEncoding("utf8").on("data", (text: string) => (stderr += text));
    child.stdout.setEncoding("utf8").on("data", (text: string) => {
      stdout += text;
      const [, url, token] = /MESSAGE_HUB_URL=(\S+)\n.*MESSAGE_HUB_TOKEN=(\S+)\n/.exec(stdout) ?? [];
      if (url && token) resolve([url, token]);
    });
    child.on("close", () => reject(new Error(`the hub did not start:\n${stderr}`)));
    child.on("error", (cause) =>
      reject(
        new Error("cannot run message-hub: install message-hub-server, or set MESSAGE_HUB_BIN", { cause }),
      ),
    );
  });
}
