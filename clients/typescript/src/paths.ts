/** The paths of the REST API. */

/** A path in which no segment can act as two, or as `..`. */
export function path(...segments: string[]): string {
  if (segments.some((segment) => !segment || segment === "." || segment === "..")) {
    throw new TypeError("a name must not be empty, '.' or '..'");
  }
  return segments.map((segment) => `/${encodeURIComponent(segment)}`).join("");
}

/** The hub remembers no key for a test message, or for a transfer to whichever node. */
export function isIdempotent(target: string, body: unknown): boolean {
  const [route = ""] = target.split("?");
  if (route === "/cluster/transfer-leader") return typeof (body as { to?: unknown } | null)?.to === "number";
  return !/^\/services\/[^/]+\/test$/.test(route);
}
