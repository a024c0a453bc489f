/** A `fetch` handler, Express middleware and a Fastify plugin around a function from request to response. */

/** By lower-case name. */
export type HeaderValues = Record<string, string>;

/** Not a `Response`, whose streams cost more than all the rest of a call. */
export interface Answer {
  status: number;
  headers?: HeaderValues;
  body?: string | Uint8Array<ArrayBuffer>;
}

type Handle = (headers: HeaderValues, body: Buffer) => Promise<Answer>;

/** What the middleware needs of a request of Express or `node:http`. */
interface NodeRequest extends AsyncIterable<Uint8Array> {
  headers: object;
  readableDidRead: boolean;
  body?: unknown;
}

interface NodeResponse {
  writeHead(status: number, headers: HeaderValues): unknown;
  end(body: string | Uint8Array): unknown;
  destroy(): unknown;
}

interface FastifyReply {
  code(status: number): this;
  headers(values: HeaderValues): this;
  send(body: unknown): unknown;
}

interface FastifyInstance {
  removeAllContentTypeParsers(): void;
  addContentTypeParser(
    type: string,
    options: { parseAs: "buffer"; bodyLimit: number },
    parse: (request: unknown, body: unknown) => Promise<unknown>,
  ): void;
  route(options: {
    method: string[];
    url: string;
    handler(request: { headers: object; body: unknown }, reply: FastifyReply): Promise<unknown>;
  }): unknown;
}

export type FastifyPlugin = (app: FastifyInstance) => Promise<void>;
export type FetchHandler = (request: Request) => Promise<Response>;
export type Middleware = (
  request: NodeRequest,
  response: NodeResponse,
  next?: (error: unknown) => void,
) => void;

/** The hub sends at most 3 MiB of content. */
const MAX_BODY_BYTES = 4 << 20;

export function jsonAnswer(json: string, status = 200, headers?: HeaderValues): Answer {
  return { status, headers: { "content-type": "application/json", ...headers }, body: json };
}

export function errorAnswer(status: number, reason: string, headers?: HeaderValues): Answer {
  return jsonAnswer(JSON.stringify({ reason }), status, headers);
}

export function stateAnswer(state: string): Answer {
  return jsonAnswer(JSON.stringify({ state }));
}

/** @internal */
export function fetchHandler(handle: Handle): FetchHandler {
  return async (request) => {
    const { body, ...init } = await respond(handle, Object.fromEntries(request.headers), request.body ?? []);
    return new Response(body, init);
  };
}

/** @internal */
export function middleware(handle: Handle): Middleware {
  async function serve(request: NodeRequest, response: NodeResponse): Promise<void> {
    const raw = request.body instanceof Uint8Array ? [request.body] : undefined;
    if (request.readableDidRead && !raw) {
      throw new Error("the signature needs the raw body: mount receiver.express() before express.json()");
    }
    const {
      status,
      headers = {},
      body = "",
    } = await respond(handle, request.headers as HeaderValues, raw ?? request);
    response.writeHead(status, headers);
    response.end(body);
  }
  // Without Express, only a broken connection makes it fail.
  return (request, response, next = () => response.destroy()) => void serve(request, response).catch(next);
}

/** @internal */
export function fastifyPlugin(handle: Handle): FastifyPlugin {
  return (app) => {
    // The signature covers the raw body. A plugin's parsers apply only to its own routes.
    app.removeAllContentTypeParsers();
    app.addContentTypeParser("*", { parseAs: "buffer", bodyLimit: MAX_BODY_BYTES }, (_, body) =>
      Promise.resolve(body),
    );

    for (const url of ["/", "/*"]) {
      app.route({
        method: ["GET", "POST"],
        url,
        async handler({ headers, body = Buffer.alloc(0) }, reply) {
          const answer = await handle(headers as HeaderValues, body as Buffer);
          reply.code(answer.status).headers(answer.headers ?? {});
          return reply.send(Buffer.from(answer.body ?? ""));
        },
      });
    }
    return Promise.resolve();
  };
}

async function respond(
  handle: Handle,
  headers: HeaderValues,
  body: AsyncIterable<Uint8Array> | Uint8Array[],
): Promise<Answer> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size > MAX_BODY_BYTES) return errorAnswer(413, "the body is over 4 MiB");
    chunks.push(chunk);
  }
  return handle(headers, Buffer.concat(chunks));
}
