// Every HTTP API request that the console sends. See docs/reference/conventions.md for the routes.
//
// Invariant: a request ends within its deadline, and whatever is no success is thrown as a
// `Problem`.

import { parameters } from "./place.js";
import { keepTime, MINUTE_MS } from "./time.js";

/** How long a node may take, in milliseconds. It gives itself less (`http.request_timeout_ms`). */
const ANSWER_WITHIN_MS = 8000;

/** A file has to travel, and may have millions of orders. */
const FILE = { withinMs: 30 * MINUTE_MS };

/** Where the bearer token is kept until the tab is closed. */
const TOKEN = "qiang.token";

/** What a body is called that names only what is to be changed. */
const MERGED = "application/merge-patch+json";

const id = encodeURIComponent;

export const api = {
  /** @type {(signal: AbortSignal) => Promise<Schemas["Token"]>} */
  token: (signal) => ask("GET", `/v1/token`, { signal }),
  /** @type {(token: string) => Promise<Schemas["Token"]>} */
  otherToken: (token) => ask("GET", `/v1/token`, { token }),

  /** @type {(query: Query, signal?: AbortSignal) => Promise<Schemas["Promotions"]>} */
  promotions: (query, signal) => ask("GET", `/v1/promotions`, { query, signal }),
  /** @type {(name: string, signal?: AbortSignal) => Promise<Promotion>} */
  promotion: (name, signal) => ask("GET", `/v1/promotions/${id(name)}`, { signal }),
  /** @type {(body: NewPromotion) => Promise<Promotion & { status: number }>} */
  createPromotion: (body) => ask("POST", `/v1/promotions`, { body, withStatus: true }),
  /** @type {(name: string, body: Schemas["PromotionChange"]) => Promise<Promotion>} */
  changePromotion: (name, body) => ask("PATCH", `/v1/promotions/${id(name)}`, { body, type: MERGED }),
  /** @type {(name: string) => Promise<Promotion>} */
  stopPromotion: (name) => ask("POST", `/v1/promotions/${id(name)}/stop`),
  /** @type {(name: string) => Promise<Promotion>} */
  resumePromotion: (name) => ask("POST", `/v1/promotions/${id(name)}/resume`),
  /** @type {(name: string, body: Schemas["CallOff"]) => Promise<Promotion>} */
  callOffPromotion: (name, body) => ask("POST", `/v1/promotions/${id(name)}/call-off`, { body }),
  /** @type {(name: string) => Promise<Promotion>} */
  deletePromotion: (name) => ask("DELETE", `/v1/promotions/${id(name)}`),
  /** @type {(name: string) => Promise<Promotion>} */
  discardPromotion: (name) => ask("POST", `/v1/promotions/${id(name)}/discard`),
  /** @type {(query: Query, signal: AbortSignal) => Promise<Timeline>} */
  timeline: (query, signal) => ask("GET", `/v1/timeline`, { query, signal }),
  /** @type {(query: Query, signal: AbortSignal) => Promise<Schemas["AuditEntries"]>} */
  audit: (query, signal) => ask("GET", `/v1/audit`, { query, signal }),

  /** @type {(query: Query, file: Blob, signal?: AbortSignal) => Promise<Preview>} */
  previewSheet: (query, body, signal) => ask("POST", `/v1/sheets/preview`, { query, body, signal, ...FILE }),
  /** @type {(lines: Blob, query: Query) => Promise<(Schemas["ImportResult"] | Schemas["Problem"])[]>} */
  importPromotions: (body, query) => ask("POST", `/v1/promotions/import`, { query, body }),
  /** @type {(name: string, body: Schemas["PlanAction"]) => Promise<Schemas["PlanActionResult"]>} */
  changePlan: (name, body) => ask("POST", `/v1/plans/${id(name)}`, { body }),
  /** @type {(query: Query) => Promise<Blob>} */
  promotionsAsCsv: (query) => ask("GET", `/v1/promotions.csv`, { query, ...FILE }),
  /** @type {(query: Query) => Promise<Blob>} */
  ordersAsCsv: (query) => ask("GET", `/v1/orders.csv`, { query, ...FILE }),

  /** @type {(query: Query, signal: AbortSignal) => Promise<Schemas["Orders"]>} */
  orders: (query, signal) => ask("GET", `/v1/orders`, { query, signal }),
  /** @type {(name: string, query: Query, signal?: AbortSignal) => Promise<Order>} */
  order: (name, query, signal) => ask("GET", `/v1/orders/${id(name)}`, { query, signal }),
  /** @type {(name: string, query: Query, body: Schemas["OrderChange"]) => Promise<Order>} */
  changeOrder: (name, query, body) => ask("PATCH", `/v1/orders/${id(name)}`, { query, body }),
  /** @type {(name: string, query: Query) => Promise<Order>} */
  confirmOrder: (name, query) => ask("POST", `/v1/orders/${id(name)}/confirm`, { query }),
  /** @type {(name: string, query: Query, body: Schemas["Cancel"]) => Promise<Order>} */
  cancelOrder: (name, query, body) => ask("POST", `/v1/orders/${id(name)}/cancel`, { query, body }),
  /** @type {(pin: string) => Promise<Schemas["Erasure"]>} */
  eraseBuyer: (pin) => ask("POST", `/v1/pins/${id(pin)}/erase`),

  /** @type {(signal: AbortSignal) => Promise<Config>} */
  config: (signal) => ask("GET", `/v1/config`, { signal }),
  /** @type {(signal: AbortSignal) => Promise<Schemas["ConfigHistory"]>} */
  configHistory: (signal) => ask("GET", `/v1/config/history`, { signal }),
  /** @type {(body: Schemas["ConfigPut"]) => Promise<Config>} */
  putConfig: (body) => ask("PUT", `/v1/config`, { body }),
  /** @type {(body: Schemas["ConfigRollback"]) => Promise<Config>} */
  rollbackConfig: (body) => ask("POST", `/v1/config/rollback`, { body }),

  /** @type {(query: Query, signal: AbortSignal) => Promise<Cluster>} */
  cluster: (query, signal) => ask("GET", `/v1/cluster`, { query, signal }),
  /** @type {(signal: AbortSignal) => Promise<unknown>} */
  ready: (signal) => ask("GET", `/readyz`, { signal }),
  /** @type {(signal: AbortSignal) => Promise<Blob>} */
  metrics: (signal) => ask("GET", `/metrics`, { signal }),
  /** @type {(signal: AbortSignal) => Promise<Schemas["Moves"]>} */
  moves: (signal) => ask("GET", `/v1/cluster/moves`, { signal }),
  /** @type {() => Promise<Schemas["Checks"]>} */
  checks: () => ask("GET", `/v1/cluster/checks`),
  /** @type {() => Promise<unknown>} */
  rebalance: () => ask("POST", `/v1/cluster/rebalance`),
  /** @type {(dc: string) => Promise<unknown>} */
  preferDataCentre: (dc) => ask("POST", `/v1/cluster/preferred-dc`, { body: { dc } }),
  /** @type {(dc: string | null) => Promise<unknown>} */
  setPrimary: (dc) => ask("POST", `/v1/cluster/primary`, { body: { dc } }),
  /** @type {() => Promise<unknown>} */
  continueAlone: () => ask("POST", `/v1/cluster/primary/continue-alone`),
  /** @type {(node: number, drain: boolean) => Promise<unknown>} */
  drainNode: (node, drain) => ask("POST", `/v1/cluster/nodes/${id(node)}/drain`, { body: { drain } }),
};

/** A refusal as the node told it, or what stands for one where no node did. */
export class Problem extends Error {
  /** @param {Partial<Omit<Schemas["Problem"], "code">> & { code?: string }} told */
  constructor(told) {
    super(told.detail);
    this.status = told.status ?? 0;
    this.code = told.code ?? "";
    this.told = told;
  }

  /** @param {unknown} thrown */
  static of(thrown) {
    return thrown instanceof Problem ? thrown : new Problem({ detail: String(thrown) });
  }

  /** Nobody answered. */
  get isSilence() {
    return this.code === "no_answer";
  }

  get isAboutToken() {
    return this.status === 401 || this.code === "forbidden";
  }

  /** What was asked for may have been done. */
  get mayBeDone() {
    // A gateway tells only that it learnt nothing.
    return this.isSilence || this.status === 504 || this.code.startsWith("http_5");
  }
}

/** @param {string} token It is sent from now on. */
export const useToken = (token) => sessionStorage.setItem(TOKEN, token);

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

export const forgetToken = () => sessionStorage.removeItem(TOKEN);

/**
 * @param {string} method
 * @param {string} path
 * @param {{ query?: Query, body?: object, type?: string, signal?: AbortSignal,
 *   withinMs?: number, token?: string | null, withStatus?: boolean }} request
 */
async function ask(
  method,
  path,
  {
    query = {},
    body,
    type = "application/json",
    signal,
    withinMs = ANSWER_WITHIN_MS,
    token = sessionStorage.getItem(TOKEN),
    withStatus,
  } = {},
) {
  const isFile = body instanceof Blob;
  const deadline = AbortSignal.timeout(withinMs);
  // Relative to the page, which a gateway may serve below a path of its own.
  const address = new URL(`.${path}`, location.href);
  address.search = parameters(query);

  const askedAt = Date.now();
  let answer, told;
  try {
    answer = await fetch(address, {
      method,
      headers: { ...(body && !isFile && { "content-type": type }), ...(token && { authorization: `Bearer ${token}` }) },
      body: isFile ? body : JSON.stringify(body),
      signal: signal ? AbortSignal.any([deadline, signal]) : deadline,
      cache: "no-store",
    });
    told = await bodyOf(answer);
  } catch {
    throw new Problem({ code: "no_answer" });
  }

  // What took long was written long ago.
  if (Date.now() - askedAt < 1000) keepTime(answer.headers.get("date") ?? "");

  if (answer.ok) return withStatus ? { ...told, status: answer.status } : told;
  // A gateway in between has words of its own.
  const foreign = { code: `http_${answer.status}`, detail: answer.statusText };
  throw new Problem({ ...(told.code ? told : foreign), status: answer.status });
}

/** @param {Response} answer */
async function bodyOf(answer) {
  const media = answer.headers.get("content-type") ?? "";
  if (!media.includes("ndjson")) return media.includes("json") ? answer.json() : answer.blob();
  const lines = (await answer.text()).split("\n");
  return lines.filter(Boolean).map((line) => JSON.parse(line));
}
