// Sends one HTTP request: with `node:http`, or with `fetch`, which costs several times as much CPU time in Node.js.

import { randomUUID } from "node:crypto";
import * as http from "node:http";
import * as https from "node:https";
import type { Node } from "./nodes.js";

const USER_AGENT = "qiang-typescript/0.12.0";
/** Below the node's idle timeout of 10 s. */
const IDLE_TIMEOUT_MS = 5000;
/** The error codes of Node.js that prove that a request was not sent. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$|CERT|UNABLE_TO_VERIFY|WRONG_VERSION/;

export type Headers = Record<string, string> & { "x-request-id": string };

export interface Message {
  method: string;
  path: string;
  body?: string;
  /** The request must not keep the process alive. */
  background?: boolean;
}

export interface Response {
  status: number;
  header(name: string): string | undefined;
  /** Undefined if the body is not JSON. */
  json: unknown;
}

export interface NoResponse {
  error: string;
  /** A part of the request may have left this process. */
  sent: boolean;
}

type Deliver = (outcome: Response | NoResponse) => void;

export interface Http {
  /** Whether it honours `background`. `fetch` may keep the process alive even after an abort. */
  readonly supportsBackground: boolean;
  /** Returns a function that aborts the request. Calls `deliver` later, and only its first call counts. */
  send(node: Node, message: Message, headers: Headers, deliver: Deliver): () => void;
  close(): void;
}

export function newHttp(fetcher: typeof fetch | undefined, ca: string | Uint8Array | undefined): Http {
  if (ca !== undefined) {
    const pem = typeof ca === "string" ? ca : new TextDecoder().decode(ca);
    if (fetcher) throw new TypeError("ca cannot be combined with fetch, which has its own TLS settings");
    if (!pem.includes("-----BEGIN ")) throw new TypeError("ca must be the content of a PEM file");
    return new NodeHttp(pem);
  }
  // Deno, Bun and edge runtimes name themselves here.
  const runtime = globalThis.navigator?.userAgent ?? "Node.js";
  return fetcher || !runtime.startsWith("Node.js") ? new FetchHttp(fetcher ?? fetch) : new NodeHttp();
}

export function newHeaders(token: string, traceparent?: string): Headers {
  const headers: Headers = { "user-agent": USER_AGENT, "x-request-id": randomUUID() };
  if (traceparent) headers.traceparent = traceparent;
  if (token) headers.authorization = `Bearer ${token}`;
  return headers;
}

class NodeHttp implements Http {
  readonly supportsBackground = true;
  // Reads and batches have their own limits, so that neither waits for the other.
  readonly #plain = new http.Agent({ keepAlive: true, timeout: IDLE_TIMEOUT_MS });
  readonly #secure: https.Agent;

  constructor(ca?: string) {
    this.#secure = new https.Agent({ keepAlive: true, timeout: IDLE_TIMEOUT_MS, ca });
  }

  send(node: Node, { method, path, body, background }: Message, headers: Headers, deliver: Deliver): () => void {
    const agent = node.secure ? this.#secure : this.#plain;
    const options = { agent, host: node.host, port: node.port, method, path: node.prefix + path, headers };
    const fail = (error: unknown) => deliver(noResponse(error));
    let complete = false;
    const request = (node.secure ? https : http).request(options, (response) => {
      const chunks: Buffer[] = [];
      response.on("data", (chunk: Buffer) => chunks.push(chunk));
      response.on("error", fail);
      response.on("end", () => {
        complete = true;
        const json = parseJson(String(chunks.length === 1 ? chunks[0] : Buffer.concat(chunks)));
        deliver({ status: response.statusCode ?? 0, header: (name) => response.headers[name]?.toString(), json });
      });
    });
    if (background) request.on("socket", (socket) => socket.unref());
    request.on("error", fail).end(body);
    return () => void (complete || request.destroy());
  }

  close(): void {
    this.#plain.destroy();
    this.#secure.destroy();
  }
}

class FetchHttp implements Http {
  readonly supportsBackground = false;
  readonly #open = new Set<AbortController>();

  constructor(readonly fetcher: typeof fetch) {}

  send(node: Node, { method, path, body }: Message, headers: Headers, deliver: Deliver): () => void {
    const abort = new AbortController();
    this.#open.add(abort);
    void this.#fetch(node.url + path, { method, body: body ?? null, signal: abort.signal, headers, redirect: "manual" })
      .catch((error) => noResponse(error?.cause ?? error))
      .finally(() => this.#open.delete(abort))
      .then(deliver);
    return () => void (this.#open.has(abort) && abort.abort());
  }

  close(): void {
    for (const abort of this.#open) abort.abort();
  }

  async #fetch(url: string, init: RequestInit): Promise<Response> {
    // Some runtimes reject a `fetch` that is called as a method of another object.
    const { fetcher } = this;
    const response = await fetcher(url, init);
    const json = parseJson(await response.text());
    return { status: response.status, header: (name) => response.headers.get(name) ?? undefined, json };
  }
}

function noResponse(cause: unknown): NoResponse {
  const { code, syscall } = (cause ?? {}) as { code?: unknown; syscall?: unknown };
  // If all addresses of a name fail, only the nested errors have a message.
  const error = cause instanceof AggregateError ? cause.errors.join(", ") : String(cause).trim();
  const notSent = syscall === "connect" || NOT_SENT.test(String(code)) || error.includes("wrong version number");
  return { error, sent: !notSent };
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}
