/**
 * Connections that refuse statements once their transaction has ended. Those would commit by themselves, or run
 * in the transaction that has the connection next.
 */

import type { TransactionScope } from "../adapter.js";

export type Method = (...args: unknown[]) => unknown;
export type Wrapper = (original: Method, ...args: unknown[]) => unknown;

/** After another statement, END may close the body of a trigger. */
const FINAL_COMMIT =
  /(?:^\s*(?:\/\*[^*]*\*\/\s*)?(?:COMMIT|END)|(;)\s*COMMIT)(?:\s+(?:WORK|TRANSACTION))?[\s;]*$/i;
const FINAL_ROLLBACK = /(^|;)\s*(ROLLBACK|ABORT)(\s+(WORK|TRANSACTION))?[\s;]*$/i;
const CHAINED_ROLLBACK = /^\s*(ROLLBACK|ABORT)(\s+(WORK|TRANSACTION))?(\s+AND\s+CHAIN|\s*;)/i;

export type GuardScope = Omit<TransactionScope<unknown>, "nest">;

/** The SQL to run for a statement of the application. Throws if the transaction has ended. */
export function checkStatement(scope: GuardScope, sql: string): string {
  scope.use();

  const statement = withinTransaction(sql);
  if (FINAL_ROLLBACK.test(statement)) scope.setRollbackOnly();
  return statement;
}

/** Only the end of its block commits a transaction. The savepoint is a statement without an effect. */
export function withinTransaction(sql: string): string {
  // What follows would commit by itself, or begin a transaction that passes for this one.
  if (CHAINED_ROLLBACK.test(sql)) return "ROLLBACK";

  return sql.replace(FINAL_COMMIT, "$1 SAVEPOINT hub_commit");
}

/** For an unknown ORM, in which any member may lead to a statement. */
export function guardEveryUse(transaction: object, scope: GuardScope): object {
  return new Proxy(transaction, {
    get(_, name) {
      const value: unknown = Reflect.get(transaction, name);
      // `await` looks for `then`.
      if (value !== undefined) scope.use();

      // A method with private fields needs the real object.
      if (typeof value !== "function" || name === "constructor") return value;
      return new Proxy(value, {
        apply(method, _, args): unknown {
          // The caller may have kept the method beyond the end of the transaction.
          scope.use();
          return Reflect.apply(method, transaction, args);
        },
      });
    },
  });
}

export function intercept<T extends object>(target: T, wrappers: Record<string | symbol, Wrapper>): T {
  const proxy = new Proxy(target, {
    get(_, name) {
      const value: unknown = Reflect.get(target, name);
      if (typeof value !== "function" || name === "constructor") return value;

      // A native method needs the real object, and one for chaining returns it.
      const original: Method = (...args) => {
        const result: unknown = Reflect.apply(value, target, args);
        return result === target ? proxy : result;
      };
      return Object.hasOwn(wrappers, name) ? wrappers[name]?.bind(undefined, original) : original;
    },
  });
  return proxy;
}
