/** Finds the `message-hub dev` that this user runs, for a client without an address and a token. */

import { closeSync, constants, existsSync, openSync, readFileSync } from "node:fs";
import { isAbsolute, join } from "node:path";

import { clean } from "../config.js";
import { NotAcceptedError } from "../errors.js";

const SETTINGS = ["MESSAGE_HUB_URL", "MESSAGE_HUB_CONTEXT", "MESSAGE_HUB_TOKEN", "MESSAGE_HUB_TOKEN_FILE"];

interface DevHub {
  urls: string[];
  token: string;
}

/** Reads the files of `dev` for each request: once it has ended, another program may have its ports. */
export class DevDiscovery {
  readonly #file: string;
  readonly #pipe: string;

  private constructor(folder: string) {
    this.#file = join(folder, "dev.json");
    this.#pipe = join(folder, "dev.pipe");
  }

  /** Returns nothing if a variable names a hub or a token, or if the user has no home folder. */
  static fromEnvironment(): DevDiscovery | undefined {
    if (SETTINGS.some((name) => clean(process.env[name] ?? ""))) return undefined;

    const { XDG_CONFIG_HOME: config = "", HOME: home } = process.env;
    if (isAbsolute(config)) return new DevDiscovery(join(config, "message-hub"));
    return home ? new DevDiscovery(join(home, ".config", "message-hub")) : undefined;
  }

  /** Empty unless a `dev` is ready. */
  urls(): string[] {
    try {
      return this.#read()?.urls ?? [];
    } catch {
      // `tokenFor` throws it again for each request, which is retried.
      return [];
    }
  }

  /** Empty unless this node belongs to a running `dev`. Throws while one is starting. */
  tokenFor(url: string): string {
    const hub = this.#read();
    return hub?.urls.includes(new URL(url).origin) ? hub.token : "";
  }

  /** What to tell the user about a failed call, if `dev` has left its file behind. */
  staleFileCure(): string | undefined {
    if (this.#isRunning() || !existsSync(this.#file)) return undefined;
    return `Start \`message-hub dev\` again: it has ended, so ${this.#file} was ignored.`;
  }

  #read(): DevHub | undefined {
    if (!this.#isRunning()) return undefined;

    try {
      return JSON.parse(readFileSync(this.#file, "utf8")) as DevHub;
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      const detail =
        code === "ENOENT" ? "`message-hub dev` is still starting" : `cannot read ${this.#file}: ${message}`;
      throw new NotAcceptedError(detail, {}, { cause: error });
    }
  }

  /** `dev` is the reader of the pipe, which opens for writing only while it has one. */
  #isRunning(): boolean {
    try {
      closeSync(openSync(this.#pipe, constants.O_WRONLY | constants.O_NONBLOCK));
      return true;
    } catch {
      return false;
    }
  }
}
