/** The settings of a client, from its options and the environment. */

/** Takes failures that no caller sees. */
export interface Logger {
  warn(message: string): void;
  error(message: string, error: unknown): void;
}

export interface ClientOptions {
  /** The service as which the client acts. */
  service: string;
  /**
   * The nodes; default: MESSAGE_HUB_URL, or else `http://127.0.0.1:8200`.
   * With neither an address nor a token, the client calls the `message-hub dev` that this user runs.
   */
  url?: string | string[];
  /** A function is called before each request. Default: MESSAGE_HUB_TOKEN, or else MESSAGE_HUB_TOKEN_FILE. */
  token?: string | (() => string | Promise<string>);
  /** How long a call fails over and retries; default 30,000. */
  timeoutMs?: number;
  /** Default: `console`. */
  logger?: Logger;
}

/** Removes what env files and editors leave around a value. */
export function clean(value: string): string {
  return value.replace(/^[\s"']+|[\s"']+$/g, "");
}

export function nodeUrls(url: ClientOptions["url"] = process.env.MESSAGE_HUB_URL ?? ""): string[] {
  const urls = (typeof url === "string" ? url.split(/[,\s]+/) : url).map(clean).filter(Boolean);
  return urls.length > 0 ? urls.map(baseUrl) : ["http://127.0.0.1:8200"];
}

function baseUrl(text: string): string {
  const url = new URL(text.includes("://") ? text : `http://${text}`);
  if (!["http:", "https:"].includes(url.protocol) || url.search) {
    throw new TypeError("the hub's URL must be http://host:port or https://host:port");
  }
  return url.origin + url.pathname.replace(/(\/api\/v1)?\/*$/, "");
}

export function parseToken(text: string): string {
  const token = clean(text).replace(/^Bearer /, "");
  if (!/^[!-~]*$/.test(token)) {
    throw new TypeError("the token has a space, a line break or a non-ASCII character: copy it again");
  }
  return token;
}

/** Returns the value, or throws unless it is within the range. */
export function inRange(name: string, value: number, min: number, max: number): number {
  if (!(value >= min && value <= max)) throw new RangeError(`${name} must be ${min} to ${max}`);
  return value;
}

/** Refuses options that a caller without type checks has misspelled. */
export function refuseUnknown(rest: object): void {
  const [name] = Object.keys(rest);
  if (name) throw new TypeError(`unknown option: ${name}`);
}
