/**
 * Reaches the statements of SQLite that the application has prepared by itself, before the SDK got the
 * connection. No driver lists them, so only the prototype that they share leads to them.
 */

import { intercept, type Method } from "./guards.js";

/** A call of a statement that may belong to any connection. */
export interface StatementCall {
  statement: object;
  method: string;
  args: unknown[];
}

export interface StatementGuard {
  runUnknown(call: StatementCall, run: () => unknown): unknown;
}

const METHODS = ["run", "get", "all", "iterate"];

const guardsByPrototype = new WeakMap<object, Set<WeakRef<StatementGuard>>>();
const known = new WeakSet<object>();
/** libsql's `all` calls `iterate`. */
let running: object | undefined;

/** For a statement that has a guard of its own. */
export function markKnown<T>(statement: T): T {
  known.add(statement as object);
  return statement;
}

/** Passes the other statements of the driver of `sample` to `guard`, for as long as that lives. */
export function guardUnknownStatements(sample: object, guard: StatementGuard): void {
  const prototype = Object.getPrototypeOf(sample) as object | null;
  if (!prototype) return;

  const guards = guardsByPrototype.get(prototype) ?? patch(prototype);
  guards.add(new WeakRef(guard));
}

function patch(prototype: object): Set<WeakRef<StatementGuard>> {
  const guards = new Set<WeakRef<StatementGuard>>();
  guardsByPrototype.set(prototype, guards);

  for (const name of METHODS) {
    const original: unknown = Reflect.get(prototype, name);
    if (typeof original !== "function") continue;

    Reflect.set(prototype, name, function (this: object, ...args: unknown[]) {
      const run = () => (original as Method).apply(this, args);
      if (known.has(this) || running === this) return run();

      const result = runGuarded(guards, { statement: this, method: name, args }, run);
      if (name !== "iterate") return result;

      const rows = result as Iterator<unknown>;
      return checkFirstStep(rows, (next) => {
        try {
          return runGuarded(guards, { statement: this, method: "next", args: [] }, next);
        } catch (error) {
          // Otherwise, `node:sqlite` would repeat the error at the statement's next use.
          rows.return?.();
          throw error;
        }
      });
    });
  }
  return guards;
}

function runGuarded(guards: Set<WeakRef<StatementGuard>>, call: StatementCall, step: () => unknown): unknown {
  let run = step;
  for (const reference of guards) {
    const [guard, inner] = [reference.deref(), run];
    if (guard) run = () => guard.runUnknown(call, inner);
    else guards.delete(reference);
  }

  const previous = running;
  running = call.statement;
  try {
    return run();
  } finally {
    running = previous;
  }
}

/** A statement with RETURNING does all of its writing when its first row is read. */
export function checkFirstStep(
  rows: Iterator<unknown>,
  checked: (next: Method) => unknown,
): Iterator<unknown> {
  let hasBegun = false;
  return intercept(rows, {
    next(next) {
      const step = hasBegun ? next() : checked(next);
      hasBegun = true;
      return step;
    },
  });
}
