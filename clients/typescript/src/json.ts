/** JSON as the SDK sends it. */

/** Like `JSON.stringify`, but refuses what that would turn into `{}` or `null`. */
export function stringify(body: unknown): string {
  return JSON.stringify(body, (key, value: unknown) => {
    if (value instanceof Promise) throw new TypeError(`${key} is a promise: await it`);
    if (value instanceof Map || value instanceof Set)
      throw new TypeError(`${key} is a ${value.constructor.name}, which JSON does not have`);
    if (typeof value === "number" && !Number.isFinite(value))
      throw new TypeError(`${key} is ${value}, which JSON does not have`);
    return value;
  });
}
