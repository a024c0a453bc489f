/** Runs `message-hub relay`, and reads what it has not sent yet. */

import { spawn, type ChildProcess } from "node:child_process";

import { openReader, type Reader } from "./readers.js";

const FIRST_ROW = "SELECT coalesce(last_error, status) AS reason FROM hub_outgoing ORDER BY id LIMIT 1";

export class Relay {
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;
  readonly #kill = () => void this.#child.kill();
  #reader: Reader | undefined;
  #log = "";

  constructor(
    program: string,
    private readonly url: string,
    sender: string,
    env: Record<string, string>,
  ) {
    this.#child = spawn(program, ["relay", "--sender", sender], {
      env: { ...process.env, ...env, MESSAGE_HUB_RELAY_DATABASE: url },
      stdio: ["ignore", "ignore", "pipe"],
    });
    this.#child.stderr?.setEncoding("utf8").on("data", (text: string) => (this.#log += text));
    this.#closed = new Promise((resolve) => this.#child.on("close", resolve));
    process.on("exit", this.#kill);
  }

  /** Why the first row is still there, if there is one. */
  async unsent(): Promise<string[]> {
    if (this.#child.exitCode !== null) throw new Error(`the relay has ended:\n${this.#log}`);

    this.#reader ??= openReader(this.url);
    const rows = (await this.#reader.read(FIRST_ROW)) as { reason: string }[];
    return rows.map(({ reason }) => `hub_outgoing: ${reason}`);
  }

  async close(): Promise<void> {
    process.off("exit", this.#kill);
    this.#kill();
    await Promise.all([this.#closed, this.#reader?.close()]);
  }
}
