/** A `fetch` handler and Express middleware around a function from headers and body to a response. */

/** By lower-case name. */
export type HeaderValues = Record<string, string>;
type Handle = (headers: HeaderValues, body: Buffer) => Promise<Response>;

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

export type FetchHandler = (request: Request) => Promise<Response>;
export type Middleware = (
  request: NodeRequest,
  response: NodeResponse,
  next?: (error: unknown) => void,
) => void;

/** The hub sends at most 3 MiB of content. */
const MAX_BODY_BYTES = 4 << 20;

export function errorResponse(status: number, reason: string, headers?: HeaderValues): Response {
  return Response.json({ reason }, { status, headers });
}

/** @internal */
export function fetchHandler(handle: Handle): FetchHandler {
  return (request) => respond(handle, Object.fromEntries(request.headers), request.body ?? []);
}

/** @internal */
export function middleware(handle: Handle): Middleware {
  async function serve(request: NodeRequest, response: NodeResponse): Promise<void> {
    const raw = request.body instanceof Uint8Array ? [request.body] : undefined;
    if (request.readableDidRead && !raw) {
      throw new Error("the signature needs the raw body: mount receiver.express() before express.json()");
    }
    const result = await respond(handle, request.headers as HeaderValues, raw ?? request);
    response.writeHead(result.status, Object.fromEntries(result.headers));
    response.end(Buffer.from(await result.arrayBuffer()));
  }
  // Without Express, only a broken connection makes it fail.
  return (request, response, next = () => response.destroy()) => void serve(request, response).catch(next);
}

async function respond(
  handle: Handle,
  headers: HeaderValues,
  body: AsyncIterable<Uint8Array> | Uint8Array[],
): Promise<Response> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size > MAX_BODY_BYTES) return errorResponse(413, "the body is over 4 MiB");
    chunks.push(chunk);
  }
  return handle(headers, Buffer.concat(chunks));
}
