/** The life of a local transaction: who joins it, who may still use it, and what happens around its commit. */

import { AsyncLocalStorage } from "node:async_hooks";

import {
  withPlaceholders,
  type ConnectionPool,
  type DatabaseAdapter,
  type Dialect,
  type Executor,
  type SqlValue,
  type TransactionScope,
  type Work,
} from "./adapter.js";
import { StackMarker } from "./async-stack.js";
import { currentAttempt } from "./attempt.js";
import { guardEveryUse } from "./drivers/guards.js";
import { Mutex } from "./mutex.js";
import { PoolLimit } from "./pool-limit.js";
import { sleep, unlessAborted } from "./timers.js";
import { warnOnce } from "./warnings.js";

export type Hook = () => Promise<void>;
type Adapter<Connection> = DatabaseAdapter<Connection, unknown>;

/** The transaction may be waiting for the call through a queue, so the call cannot wait for it for ever. */
const MAX_UNDECIDED_MS = 5000;
/** For this long after a failure, a call is taken for the rest of the failed work, which its retry repeats. */
const LEFTOVER_MS = 5000;
const RECHECK_MS = 20;
const AMBIGUOUS =
  "cannot tell whether this call belongs to the transaction that started it: pass { within: connection } to join one, or { within: null }";
const UNDONE =
  "a rollback has undone a nested call without `within`. If that was another caller's job, it is lost: pass { within: null } in such jobs, and { within: connection } in your own";
const OUTLIVED =
  "a call from a timer or a queue commits by itself, although the transaction that started it has failed. If a retry must not repeat it, pass { within: connection }; otherwise, { within: null }";

/** The innermost scope of each adapter. */
const enclosing = new AsyncLocalStorage<ReadonlyMap<object, Scope<unknown>>>();
const byConnection = new WeakMap<object, Scope<unknown>>();

/** A transaction, or a savepoint in one. */
export class Scope<Connection> implements TransactionScope<Connection>, Executor {
  readonly dialect: Dialect;
  readonly connection: Connection;
  readonly root: Scope<Connection>;
  readonly beforeCommit: Hook[] = [];
  readonly afterCommit: Hook[] = [];
  readonly #afterEnd: Hook[] = [];
  readonly #attempt = currentAttempt.getStore();
  readonly #marker = new StackMarker();
  readonly #savepoints = new Mutex();
  #state: "open" | "done" | "committed" | "failed" = "open";
  #failedAt: number | undefined;
  #statements = 0;
  /** For the work that has joined without naming this scope. */
  readonly #rollbackWarnings = new Set<string>();

  private constructor(
    readonly adapter: Adapter<Connection>,
    private readonly raw: unknown,
    private readonly parent?: Scope<Connection>,
  ) {
    this.dialect = adapter.dialect;
    this.root = parent?.root ?? this;
    this.connection = adapter.guard?.(raw, this) ?? (guardEveryUse(raw as object, this) as Connection);
    if (this.connection !== parent?.connection) byConnection.set(this.connection as object, this);
  }

  /** Runs `work` in a new transaction. Adds the hooks that are due after its commit or rollback to `due`. */
  static async begin<Connection, T>(
    adapter: Adapter<Connection>,
    work: Work<Connection, T>,
    due: Hook[],
  ): Promise<T> {
    const limit = PoolLimit.of(adapter.pool);
    let scope!: Scope<Connection>;
    // A pool may call back in the context of the connection's last user.
    const run = AsyncLocalStorage.bind(async (raw: unknown) => {
      scope = new Scope(adapter, raw);
      limit?.onAcquired(scope.#attempt?.logger ?? console);
      let value: T;
      try {
        value = await scope.#run(work);
      } finally {
        limit?.onReleased();
      }

      // PostgreSQL's COMMIT raises no error if the transaction has failed or ended. SAVEPOINT does.
      await unlessAborted(
        Promise.resolve(adapter.query(raw, "SAVEPOINT hub_commit", [])),
        scope.#attempt?.signal,
      );
      scope.#attempt?.throwIfAborted();
      return value;
    });

    try {
      const value = await adapter.transaction(run);
      scope.#state = "committed";
      due.push(...scope.afterCommit);
      return value;
    } catch (error) {
      scope?.setRollbackOnly();
      throw error;
    } finally {
      if (scope) due.push(...scope.#afterEnd);
    }
  }

  /** The scope that has handed out a connection. */
  static of<Connection>(connection: Connection): Scope<Connection> | undefined {
    return byConnection.get(connection as object) as Scope<Connection> | undefined;
  }

  /**
   * The scope that a call without a connection is part of.
   *
   * It joins only work that awaits it. Otherwise, it might be another message's job in a shared queue, which
   * would report success and then be rolled back. Such a call waits for the commit, and runs by itself.
   */
  static async toJoin<Connection>(adapter: Adapter<Connection>): Promise<Scope<Connection> | undefined> {
    const origin = Scope.#enclosing(adapter);
    if (!origin || origin.#attempt !== currentAttempt.getStore()) return undefined;

    const calledAt = performance.now();
    for (;;) {
      const scope = origin.#effective();
      const relation = await scope.#marker.relationOfCaller();
      if (relation === "awaited") return scope;

      const failedAt = scope.#failureTime();
      if (failedAt !== undefined) {
        if (relation === "abandoned" || calledAt - failedAt <= LEFTOVER_MS)
          throw new Error(`the transaction has ended; ${AMBIGUOUS}`);

        // A timer or a queue that the failed work has started lives on.
        scope.#warn(OUTLIVED);
        return undefined;
      }
      if (scope.#state === "committed") return undefined;
      if (performance.now() - calledAt > MAX_UNDECIDED_MS) throw new Error(AMBIGUOUS);
      await sleep(RECHECK_MS);
    }
  }

  /** Whether an open transaction of this adapter is waiting for the caller. */
  static async awaitsCaller<Connection>(adapter: Adapter<Connection>): Promise<boolean> {
    const scope = Scope.#enclosing(adapter);
    return (
      scope !== undefined &&
      scope.#failureTime() === undefined &&
      (await scope.#marker.relationOfCaller()) === "awaited"
    );
  }

  /** Whether an open transaction of this adapter has started the caller, awaited or not. */
  static isOpenAroundCaller<Connection>(adapter: Adapter<Connection>): boolean {
    const scope = Scope.#enclosing(adapter);
    return scope !== undefined && scope.root.#state === "open";
  }

  /** The same for the transactions of all adapters. */
  static isAnyOpenAroundCaller(): boolean {
    return Scope.#allEnclosing().some(({ root }) => root.#state === "open");
  }

  /** Whether a transaction on this pool has started the caller, even one that has ended. */
  static hasStartedCaller(pool: ConnectionPool | undefined): boolean {
    return Scope.#allEnclosing().some(({ adapter }) => adapter.pool === pool);
  }

  /** The scope that has started the caller, unless it has committed. */
  static aroundCaller<Connection>(adapter: Adapter<Connection>): Scope<Connection> | undefined {
    return Scope.#enclosing(adapter);
  }

  /** Runs `hook` after the end of the open transaction around the caller, or at once if there is none. */
  static async afterEnclosing(hook: Hook): Promise<void> {
    const outermost = Scope.#allEnclosing().find(({ root }) => root.#state === "open");
    if (outermost) outermost.root.#afterEnd.push(hook);
    else await hook();
  }

  static #allEnclosing(): Scope<unknown>[] {
    return [...(enclosing.getStore()?.values() ?? [])];
  }

  static #enclosing<Connection>(adapter: Adapter<Connection>): Scope<Connection> | undefined {
    const scope = enclosing.getStore()?.get(adapter) as Scope<Connection> | undefined;
    const effective = scope && scope.#effective();
    return effective && effective.#state !== "committed" ? effective : undefined;
  }

  get isOpen(): boolean {
    return this.#state === "open" && (this.parent?.isOpen ?? true);
  }

  use(): void {
    // Programs for SQLite keep prepared statements for later transactions on the same connection.
    const caller = Scope.#enclosing(this.adapter);
    const isKept =
      this.dialect === "sqlite" && this.root.#state !== "open" && caller && caller.raw === this.raw;

    const scope = isKept ? caller : this.#innermost();
    scope.#requireOpen();
    scope.#statements++;
  }

  query(sql: string, values: SqlValue[] = []): unknown[] | Promise<unknown[]> {
    const scope = this.#innermost();
    scope.#requireOpen();
    scope.#statements++;
    return this.adapter.query(this.raw, withPlaceholders(this.dialect, sql), values);
  }

  setRollbackOnly(): void {
    this.root.#fail();
  }

  nest<T>(work: Work<Connection, T>): Promise<T> {
    const parent = this.#innermost();
    return currentAttempt.run(this.#attempt, () => parent.#savepoints.run(() => parent.#savepoint(work)));
  }

  /** `nest` for a call from `toJoin`. The work may have awaited it for someone else, which nothing shows. */
  async nestImplicitly<T>(work: Work<Connection, T>): Promise<T> {
    const value = await this.nest(work);
    this.warnOnRollback(UNDONE);
    return value;
  }

  warnOnRollback(text: string): void {
    this.#rollbackWarnings.add(text);
    this.parent?.warnOnRollback(text);
  }

  async #savepoint<T>(work: Work<Connection, T>): Promise<T> {
    const outside = this.#statementsUpToRoot();
    await this.#execute("SAVEPOINT hub_nested");

    try {
      const value = await new Scope(this.adapter, this.raw, this).#run(work);
      await this.#execute("RELEASE SAVEPOINT hub_nested");
      return value;
    } catch (error) {
      // The rollback would also undo what outer scopes have done meanwhile.
      if (this.#statementsUpToRoot() !== outside) this.setRollbackOnly();
      await this.#execute("ROLLBACK TO SAVEPOINT hub_nested")
        .then(() => this.#execute("RELEASE SAVEPOINT hub_nested"))
        .catch(() => this.setRollbackOnly());
      throw error;
    }
  }

  /** The connection is of no use afterwards. */
  async #run<T>(work: Work<Connection, T>): Promise<T> {
    const scopes = new Map(enclosing.getStore()).set(this.adapter, this);
    try {
      this.#attempt?.throwIfAborted();
      return await unlessAborted(
        enclosing.run(scopes, () => this.#complete(work)),
        this.#attempt?.signal,
      );
    } catch (error) {
      this.#fail();
      throw error;
    }
  }

  async #complete<T>(work: Work<Connection, T>): Promise<T> {
    const value = await this.#marker.run(() => work(this.connection));

    // Savepoints that nobody has awaited may still run, and add hooks.
    while (this.#savepoints.isLocked || this.beforeCommit.length > 0) {
      await this.#savepoints.run(() => this.beforeCommit.shift()?.());
    }

    this.#requireOpen();
    this.#state = "done";
    return value;
  }

  async #execute(sql: string): Promise<void> {
    this.#requireOpen();
    await this.adapter.query(this.raw, sql, []);
  }

  /** Code in a savepoint may use the connection of an outer scope. */
  #innermost(): Scope<Connection> {
    const caller = Scope.#enclosing(this.adapter);
    return caller?.root === this.root ? caller : this.#effective();
  }

  /** A savepoint that is released has become part of its parent. */
  #effective(): Scope<Connection> {
    return this.#state === "done" && this.parent ? this.parent.#effective() : this;
  }

  #fail(): void {
    this.#state = "failed";
    this.#failedAt = performance.now();
    for (const text of this.#rollbackWarnings) this.#warn(text);
  }

  #warn(text: string): void {
    warnOnce(this.#attempt?.logger ?? console, text);
  }

  #failureTime(): number | undefined {
    return this.#failedAt ?? (this.parent && this.parent.#failureTime());
  }

  #requireOpen(): void {
    if (!this.isOpen) throw new Error("the transaction has ended");
  }

  #statementsUpToRoot(): number {
    return this.#statements + (this.parent ? this.parent.#statementsUpToRoot() : 0);
  }
}
