/** Says where a handler has failed. The text of its error may have secrets, so that stays in the log. */

import { hostname } from "node:os";

/** Captures the directory, and the file with its line. Node.js's own frames have no file extension. */
const FRAME = /^ +at (.*[/\\])([^/\\]+\.\w+:\d+):\d+\)?$/gm;
const SDK_DIRECTORY = /node_modules[/\\]message-hub[/\\]/;

/** Such as `TypeError at shop.ts:12 on worker-1`. */
export function describeOrigin(error: unknown): string {
  if (!(error instanceof Error)) return `an error on ${hostname()}`;

  const line = codeLine(error);
  return `${error.name}${line ? ` at ${line}` : ""} on ${hostname()}`;
}

/** The application's innermost line, or else a library's. */
function codeLine({ stack, message }: Error): string | undefined {
  // The stack begins with the message, which may quote something that looks like a frame.
  const trace = String(stack).replace(`: ${message}`, "");
  const frames = Array.from(trace.matchAll(FRAME), ([, directory = "", line]) => ({ directory, line }));

  const frame =
    frames.find(({ directory }) => !directory.includes("node_modules")) ??
    frames.find(({ directory }) => !SDK_DIRECTORY.test(directory));
  return frame?.line;
}
