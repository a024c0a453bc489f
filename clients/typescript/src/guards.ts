/**
 * Connections that refuse statements once their transaction has ended. Those would commit by themselves, or run
 * in the transaction that has the connection next.
 */

import type { Scope } from "./scope.js";

type Method = (...args: unknown[]) => unknown;
type Wrapper = (original: Method, ...args: unknown[]) => unknown;

/** After another statement, END may close the body of a trigger. */
const FINAL_COMMIT =
  /(?:^\s*(?:\/\*[^*]*\*\/\s*)?(?:COMMIT|END)|(;)\s*COMMIT)(?:\s+(?:WORK|TRANSACTION))?[\s;]*$/i;
const FINAL_ROLLBACK = /(^|;)\s*(ROLLBACK|ABORT)(\s+(WORK|TRANSACTION))?[\s;]*$/i;

export function guardPostgres<Client extends object>(client: Client, scope: Scope<Client>): Client {
  return intercept(client, {
    query(query, statement, ...rest) {
      try {
        scope.use();
      } catch (error) {
        const callback = rest.at(-1);
        if (typeof callback === "function") return process.nextTick(callback, error);
        // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- It passes on what was thrown.
        return Promise.reject(error);
      }

      const text = typeof statement === "string" ? statement : ((statement as { text?: string }).text ?? "");
      if (FINAL_ROLLBACK.test(text)) scope.root.fail();
      return query(FINAL_COMMIT.test(text) ? withoutCommit(text) : statement, ...rest);
    },
    release() {
      throw new Error("the transaction releases its client itself");
    },
  });
}

/** `use` throws if the transaction has ended. */
export function guardSQLite<Connection extends object>(connection: Connection, use: () => void): Connection {
  const checked: Wrapper = (method, ...args) => {
    use();
    return method(...args);
  };
  return intercept(connection, {
    exec: (exec, sql, ...rest) => checked(exec, withoutCommit(String(sql)), ...rest),
    prepare(prepare, sql, ...rest) {
      const statement = prepare(withoutCommit(String(sql)), ...rest) as object;
      return intercept(statement, { run: checked, get: checked, all: checked, iterate: checked });
    },
  });
}

/** Only the end of its block commits a transaction. The savepoint is a statement without an effect. */
function withoutCommit(sql: string): string {
  return sql.replace(FINAL_COMMIT, "$1 SAVEPOINT hub_commit");
}

function intercept<T extends object>(target: T, wrappers: Record<string | symbol, Wrapper>): T {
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
