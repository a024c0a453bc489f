/** The life of a local transaction: who joins it, who may still use it, and what happens around its commit. */

import { AsyncLocalStorage } from "node:async_hooks";

import { currentAttempt } from "./attempt.js";
import { unlessAborted } from "./timers.js";

type Hook = () => Promise<void>;
type Work<Connection, T> = (connection: Connection) => T | Promise<T>;

/** A transaction that a driver has begun. */
export interface Session<Connection> {
  execute(sql: string): unknown;
  /** The connection for the application. It must call `scope.use` before each statement. */
  guard(scope: Scope<Connection>): Connection;
}

/** The innermost scope of each database. */
const enclosing = new AsyncLocalStorage<ReadonlyMap<object, Scope<unknown>>>();

/** A transaction, or a savepoint in one. */
export class Scope<Connection> {
  readonly connection: Connection;
  readonly root: Scope<Connection>;
  readonly beforeCommit: Hook[] = [];
  readonly afterCommit: Hook[] = [];
  #state: "open" | "done" | "failed" = "open";
  /** Savepoints take turns. */
  #lastChild: Promise<unknown> = Promise.resolve();
  #statements = 0;

  constructor(
    private readonly database: object,
    private readonly session: Session<Connection>,
    private readonly parent?: Scope<Connection>,
  ) {
    this.root = parent?.root ?? this;
    this.connection = session.guard(this);
  }

  /** The scope that the caller is part of. What a failed one has left running stays part of it, and fails. */
  static of<Connection>(database: object): Scope<Connection> | undefined {
    const scope = enclosing.getStore()?.get(database);
    return (scope && scope.#effective()) as Scope<Connection> | undefined;
  }

  /** Throws unless a statement would be part of an open transaction. */
  use(): void {
    // The caller's scope decides, because it may use the connection of an outer one, or a statement that it has kept.
    const caller = Scope.of<Connection>(this.database);
    const scope = (caller?.session === this.session ? caller : this.#effective()) ?? this;
    scope.#requireOpen();
    scope.#statements++;
  }

  fail(): void {
    this.#state = "failed";
  }

  /** Resolves if the driver may commit. The connection is of no use afterwards. */
  async run<T>(work: Work<Connection, T>): Promise<T> {
    const signal = currentAttempt.getStore()?.signal;
    const scopes = new Map(enclosing.getStore()).set(this.database, this);
    try {
      signal?.throwIfAborted();
      return await unlessAborted(
        enclosing.run(scopes, () => this.#complete(work)),
        signal,
      );
    } catch (error) {
      this.fail();
      throw error;
    }
  }

  /** Runs `work` in a savepoint. */
  nest<T>(work: Work<Connection, T>): Promise<T> {
    const result = this.#lastChild.then(async () => {
      const outside = this.#statementsUpToRoot();
      await this.#execute("SAVEPOINT hub_nested");
      try {
        const value = await new Scope(this.database, this.session, this).run(work);
        await this.#execute("RELEASE SAVEPOINT hub_nested");
        return value;
      } catch (error) {
        // The rollback would also undo what outer scopes have done meanwhile.
        if (this.#statementsUpToRoot() !== outside) this.root.fail();
        await this.#execute("ROLLBACK TO SAVEPOINT hub_nested; RELEASE SAVEPOINT hub_nested").catch(() =>
          this.fail(),
        );
        throw error;
      }
    });
    this.#lastChild = Promise.allSettled([result]);
    return result;
  }

  async #complete<T>(work: Work<Connection, T>): Promise<T> {
    const value = await work(this.connection);

    // Nested blocks that nobody has awaited may still run, and add hooks.
    let awaited;
    do {
      await (awaited = this.#lastChild);
      for (const hook of this.beforeCommit.splice(0)) await hook();
    } while (awaited !== this.#lastChild);

    this.#requireOpen();
    this.#state = "done";
    return value;
  }

  async #execute(sql: string): Promise<void> {
    this.#requireOpen();
    await this.session.execute(sql);
  }

  /** A savepoint that is released has become part of its parent. */
  #effective(): Scope<Connection> | undefined {
    if (this.#state !== "done") return this;
    return this.parent && this.parent.#effective();
  }

  #requireOpen(): void {
    if (this.#state !== "open") throw new Error("the transaction has ended");
    if (this.parent) this.parent.#requireOpen();
  }

  #statementsUpToRoot(): number {
    return this.#statements + (this.parent ? this.parent.#statementsUpToRoot() : 0);
  }
}

/** Runs `hook` after the commit of the transaction that encloses the caller, or at once if there is none. */
export async function afterCommit(hook: Hook): Promise<void> {
  const databases = [...(enclosing.getStore()?.keys() ?? [])];
  const [outermost] = databases.flatMap((database) => Scope.of(database) ?? []);
  if (outermost) outermost.root.afterCommit.push(hook);
  else await hook();
}
