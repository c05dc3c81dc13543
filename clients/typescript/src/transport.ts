import { type Call, TIMER_MS_MAX, type Trace } from "./call.js";
import { Health } from "./health.js";
import { type Headers, type Http, type NoResponse, newHeaders, type Response } from "./http.js";
import type { Node, Nodes } from "./nodes.js";
import { failure, isNodeFailure, type Reply, toReply } from "./reply.js";

/** The most copies of one request that are in flight at a time. */
const COPIES_MAX = 3;
/** After this many hedge delays, the connection counts as lost even though its node is ready. */
const STALL_DELAYS = 10;
/** The shortest interval between health checks during a long poll. */
const LONG_POLL_CHECK_MS = 1000;

export interface Request {
  method: "GET" | "POST" | "PATCH" | "DELETE";
  path: string;
  body?: string;
  /** A second or late copy of the request would do harm. */
  once?: boolean;
  /** How long the node may hold the request, for a long poll. */
  waitMs?: number;
  /** Use this node unless it fails. */
  node?: Node | undefined;
  /** The default is `application/json`. */
  contentType?: string;
  /** Every node answers it from its own replica, so it goes to a near node, and calls may share it. */
  anyNode?: boolean;
  /** The node sends no body if it still has this tag. Such a request must not be shared. */
  etag?: string | undefined;
  /** The request must not keep the process alive. */
  background?: boolean;
}

/** The method and the path, without ids. */
export function routeOf({ method, path }: Request): string {
  return `${method} ${path.replace(/\?.*/, "").replace(/^(\/v1\/[^/]+\/)[^/]+/, "$1{id}")}`;
}

/** Sends one request, and a copy to another node if the first node is silent and fails a health check. */
export class Transport {
  closed = false;
  readonly health: Health = new Health(this);
  readonly #pauses = new Set<() => void>();
  readonly #token: string | (() => string);

  constructor(
    readonly nodes: Nodes,
    readonly hedgeDelayMs: number,
    readonly http: Http,
    token: string | (() => string) | undefined,
  ) {
    this.#token = typeof token === "string" ? checked(token) : (token ?? "");
  }

  /** The current token, an empty string without one, or the failure of the callback. */
  token(): string | Reply {
    const token = this.#token;
    try {
      return typeof token === "string" ? token : checked(token());
    } catch (error) {
      return failure(`the token callback failed: ${error}`, false);
    }
  }

  /** Returns the first reply, and fills in `trace`. Never throws, and returns when the call expires at the latest. */
  async exchange(request: Request, call: Call, trace: Trace = {}, token = this.token()): Promise<Reply> {
    if (this.closed) return failure("the client is closed", false);
    if (typeof token !== "string") return token;
    const headers = newHeaders(token, call.traceparent);
    if (request.method !== "GET") headers["content-type"] = request.contentType ?? "application/json";
    if (request.etag) headers["if-none-match"] = request.etag;
    this.health.beginRequest();
    let exchange: Exchange | undefined;
    const first = await call.wait<Reply>((deliver) => {
      call.trace = trace;
      exchange = new Exchange(this, request, headers, trace, deliver);
    });
    exchange?.stop();
    if (first) return first;
    if (!trace.node) return failure("the request was not sent", false);
    if (!call.aborted) this.health.failed(trace.node);
    return failure(`${trace.node.url} did not respond`, true);
  }

  /** Returns early if the call expires or the client is closed. */
  async pause(call: Call, delayMs: number): Promise<void> {
    let end = () => {};
    const ended = new Promise<void>((resolve) => {
      end = resolve;
    });
    const timer = setTimeout(end, Math.min(delayMs, TIMER_MS_MAX));
    if (call.isBackground) timer.unref?.();
    this.#pauses.add(end);
    await call.waitFor(ended);
    this.#pauses.delete(end);
    clearTimeout(timer);
  }

  close(): void {
    this.closed = true;
    this.health.idleWatch.stop();
    this.http.close();
    for (const end of this.#pauses) end();
  }
}

/** The copies of one request. */
class Exchange {
  /** One for each copy. */
  readonly #aborts: (() => void)[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;
  #done = false;

  constructor(
    readonly transport: Transport,
    readonly request: Request,
    readonly headers: Headers,
    readonly trace: Trace,
    readonly deliver: (reply: Reply) => void,
  ) {
    trace.requestId = headers["x-request-id"];
    this.#sendCopy();
  }

  stop(): void {
    this.#done = true;
    clearTimeout(this.#timer);
    for (const abort of this.#aborts) abort();
  }

  #sendCopy(): void {
    const { request } = this;
    const { nodes, http, hedgeDelayMs } = this.transport;
    const node = request.anyNode && !request.node ? nodes.pickNear() : nodes.pick(request.node);
    const start = performance.now();
    this.trace.node = node;
    this.#aborts.push(http.send(node, request, this.headers, (response) => this.#onResponse(node, start, response)));
    this.#watch(node, start + (request.waitMs ?? 0) + STALL_DELAYS * hedgeDelayMs);
  }

  #onResponse(node: Node, start: number, response: Response | NoResponse): void {
    if (this.#done) return;
    this.#done = true;
    let reply: Reply;
    let leader: string | undefined;
    if ("error" in response) {
      reply = failure(`${node.url}: ${response.error}`, response.sent);
    } else {
      const isUnchanged = response.status === 304 && this.request.etag;
      reply = isUnchanged ? { status: 304, uncertain: false } : toReply(response.status, response.json);
      if (this.request.anyNode) {
        reply.etag = response.header("etag");
        reply.serverTime = response.header("qiang-server-time");
      }
      const retryAfter = response.header("retry-after");
      if (retryAfter && /^\d{1,9}$/.test(retryAfter)) reply.retryAfterMs = Number(retryAfter) * 1000;
      leader = response.header("qiang-leader");
      // A gateway may have replaced the id.
      this.trace.requestId = response.header("x-request-id") ?? this.trace.requestId;
    }
    if (isNodeFailure(reply)) this.transport.health.failed(node);
    else if (this.request.anyNode) this.transport.nodes.served(node, performance.now() - start);
    else this.transport.nodes.responded(node, leader);
    this.trace.node = node;
    reply.uncertain ||= this.#aborts.length > 1;
    this.deliver(reply);
  }

  #watch(node: Node, stalledAt: number): void {
    const intervalMs = Math.max(this.transport.hedgeDelayMs, this.request.waitMs ? LONG_POLL_CHECK_MS : 0);
    this.#timer = setTimeout(() => void this.#check(node, stalledAt), intervalMs);
    if (this.request.background) this.#timer.unref?.();
  }

  /** Sends a copy if the node fails a health check, or if its copy has stalled. */
  async #check(node: Node, stalledAt: number): Promise<void> {
    const isReady = await this.transport.health.isReady(node);
    if (this.#done || this.transport.closed) return;
    if (isReady && performance.now() < stalledAt) return this.#watch(node, stalledAt);
    this.transport.health.failed(node);
    if (!this.request.once && this.#aborts.length < COPIES_MAX) this.#sendCopy();
  }
}

function checked(token: string): string {
  if (!/^[!-~]+$/.test(token)) throw new TypeError("the token must be printable ASCII without whitespace");
  return String(token);
}
