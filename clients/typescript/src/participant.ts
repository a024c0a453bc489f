/** A participant of distributed transactions: the state table of its branches. */

import { currentAttempt } from "./attempt.js";
import type { Database } from "./database.js";
import { HubError } from "./errors.js";
import { requireHandler } from "./handler-checks.js";
import { errorAnswer, stateAnswer, type Answer } from "./http.js";
import type { Hub } from "./hub.js";
import { parse, stringify } from "./json.js";
import { Reject } from "./message.js";
import { awaitResult, requireDone } from "./outcome.js";
import { path } from "./paths.js";
import type { Schemas } from "./schema.js";

type Metadata = Record<string, unknown>;

/** This service's part of a transaction. */
export interface Branch<Own = Metadata> {
  transactionId: string;
  id: string;
  /** What all participants are told. */
  metadata: Metadata;
  /** What only this participant is told. */
  ownMetadata: Own;
}

/** Each function runs in one local transaction with its branch's new state. */
export interface ParticipantSteps<Connection, Own = Metadata> {
  /** Reserves what the work needs, or throws `Reject` to vote no. */
  prepare(branch: Branch<Own>, connection: Connection): unknown;
  /** Does the work after a yes. The hub retries it until it succeeds. */
  commit(branch: Branch<Own>, connection: Connection): unknown;
  /** Releases the reservation after a yes. The hub retries it until it succeeds. */
  abort(branch: Branch<Own>, connection: Connection): unknown;
}

export interface BranchCall<Own = Metadata> {
  phase: "prepare" | "commit" | "abort" | "status";
  branch: Branch<Own>;
  epoch: number;
  deadline: string;
}

interface BranchRow {
  tx_id: string;
  branch_id: string;
  state: "new" | "prepared" | "committed" | "aborted";
  epoch: number | string;
  deadline: string;
  metadata: string;
  reason: string | null;
}

const ROW = "WHERE tx_id = ? AND branch_id = ?";

/** Takes part in transactions. */
export class Participant<Connection, Own = Metadata> {
  constructor(
    private readonly database: Database<Connection>,
    private readonly steps: ParticipantSteps<Connection, Own>,
  ) {
    // Otherwise, this would show only after a yes, and leave the transaction stuck.
    for (const name of ["prepare", "commit", "abort"] as const) {
      if (typeof steps[name] !== "function") throw new TypeError(`a participant needs the function ${name}`);
      requireHandler(Reflect.get(steps, name), `async ${name}(branch, tx) { … }`);
    }

    database.participants.push(this);
  }

  /**
   * Asks the hub about prepared branches past their deadline, and follows its decisions.
   * Resolves to the branches that the hub does not know. A person has to settle those.
   */
  async recover(hub: Hub, { signal }: { signal?: AbortSignal } = {}): Promise<Branch<Own>[]> {
    const sql = "SELECT * FROM hub_branch WHERE state = 'prepared' AND deadline < ?";
    const overdue = await this.database.transaction((connection) =>
      this.database.query<BranchRow[]>(connection, sql, [new Date().toISOString()]),
    );
    const unknown: Branch<Own>[] = [];
    for (const row of overdue) {
      const [metadata, ownMetadata] = parse(row.metadata) as [Metadata, Own];
      const branch = { transactionId: row.tx_id, id: row.branch_id, metadata, ownMetadata };
      let outcome;
      try {
        ({ outcome } = await hub.call<Schemas["OutcomeView"]>(
          "GET",
          path("transactions", row.tx_id, "outcome"),
          undefined,
          { signal },
        ));
      } catch (error) {
        if (!(error instanceof HubError && (error.status === 404 || error.status === 410))) throw error;
        unknown.push(branch);
      }
      if (outcome === "committed" || outcome === "aborted") {
        const phase = outcome === "committed" ? "commit" : "abort";
        await this.#transact({ phase, branch, epoch: Number(row.epoch), deadline: row.deadline });
      }
    }
    return unknown;
  }

  /** @internal */
  answer(call: BranchCall<Own>): Promise<Answer> {
    // A server that a handler has started inherits its context, in which the transaction would take a second slot.
    return this.database.withPoolLimit(() => currentAttempt.run(undefined, () => this.#transact(call)));
  }

  #transact(call: BranchCall<Own>): Promise<Answer> {
    return this.database.transaction((connection) =>
      call.phase === "status" ? this.#status(call.branch, connection) : this.#advance(call, connection),
    );
  }

  async #status({ transactionId, id }: Branch<Own>, connection: Connection): Promise<Answer> {
    const [row] = await this.database.query<BranchRow[]>(connection, `SELECT * FROM hub_branch ${ROW}`, [
      transactionId,
      id,
    ]);
    return row ? stateAnswer(row.state) : errorAnswer(404, "no such branch");
  }

  async #advance(
    { phase, branch, epoch, deadline }: BranchCall<Own>,
    connection: Connection,
  ): Promise<Answer> {
    const key = [branch.transactionId, branch.id];
    // Locks the row, even a new one. The state `new` is never committed.
    const [row] = await this.database.query<[BranchRow]>(
      connection,
      `INSERT INTO hub_branch (tx_id, branch_id, state, epoch, deadline, metadata) VALUES (?, ?, 'new', ?, ?, ?)
       ON CONFLICT (tx_id, branch_id) DO UPDATE SET updated_at = CURRENT_TIMESTAMP RETURNING *`,
      [...key, epoch, deadline, stringify([branch.metadata, branch.ownMetadata])],
    );
    if (Number(row.epoch) > epoch) return errorAnswer(409, "stale_epoch");

    let { state, reason } = row;
    if (state === "new" && phase === "prepare") {
      reason = await this.#vote(branch, connection);
      state = reason === null ? "prepared" : "aborted";
    } else if (state === "new" && phase === "abort") {
      state = "aborted";
    } else if (state === "new") {
      await this.database.query(connection, `DELETE FROM hub_branch ${ROW}`, key);
      return errorAnswer(404, "no such branch");
    } else if (state === "prepared" && (phase === "commit" || phase === "abort")) {
      requireDone(await awaitResult(this.steps[phase](branch, connection)));
      state = phase === "commit" ? "committed" : "aborted";
    }
    const update = `UPDATE hub_branch SET state = ?, epoch = ?, reason = ? ${ROW}`;
    await this.database.query(connection, update, [state, epoch, reason, ...key]);

    if ((state === "aborted") === (phase === "abort")) return stateAnswer(state);
    return errorAnswer(409, reason || `the branch is ${state}`);
  }

  /** Resolves to the reason for a no. */
  async #vote(branch: Branch<Own>, connection: Connection): Promise<string | null> {
    try {
      await this.database.transaction(
        async (savepoint) => {
          const result = await awaitResult(this.steps.prepare(branch, savepoint));
          requireDone(result === false ? new Reject("prepare returned false") : result);
        },
        { within: connection },
      );
      return null;
    } catch (error) {
      if (!(error instanceof Reject)) throw error;
      return error.message;
    }
  }
}
