/** A token in a file that another program renews. */

import { readFileSync } from "node:fs";
import { homedir } from "node:os";
import { resolve } from "node:path";

import { clean, parseToken, type Logger } from "../config.js";
import { NotAcceptedError } from "../errors.js";

export function tokenFromEnvironment(logger: Logger): string | TokenFile {
  const token = clean(process.env.MESSAGE_HUB_TOKEN ?? "");
  const path = clean(process.env.MESSAGE_HUB_TOKEN_FILE ?? "");
  return path && !token ? new TokenFile(path, logger) : token;
}

export class TokenFile {
  readonly #path: string;
  #last = "";
  #hasWarned = false;

  constructor(
    path: string,
    private readonly logger: Logger,
  ) {
    // Links stay unresolved, because Kubernetes renews a file by replacing one.
    this.#path = resolve(path.replace(/^~(?=[/\\])/, () => homedir()));
  }

  /** Returns the last token if the file is missing or empty, as it can be during a renewal. */
  tokenFor(): string {
    try {
      this.#last = this.#read();
      this.#hasWarned = false;
    } catch (error) {
      const detail = `cannot read MESSAGE_HUB_TOKEN_FILE ${this.#path}: ${(error as Error).message}`;
      if (!this.#last) throw new NotAcceptedError(detail, {}, { cause: error });
      if (!this.#hasWarned) this.logger.warn(`${detail}; using the last token`);
      this.#hasWarned = true;
    }
    return this.#last;
  }

  #read(): string {
    // Synchronous, so that a lease is extended in time even if handlers occupy the thread pool.
    const token = parseToken(decode(readFileSync(this.#path)));
    if (!token) throw new Error("the file is empty");
    return token;
  }
}

/** Windows PowerShell writes UTF-16, with a byte order mark. */
function decode(bytes: Buffer): string {
  const mark = bytes.toString("hex", 0, 2);
  if (mark === "feff") return bytes.swap16().toString("utf16le");
  return bytes.toString(mark === "fffe" ? "utf16le" : "utf8");
}
