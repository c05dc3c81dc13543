// Lets the conformance suite drive the TypeScript client. The protocol is in ../../conformance/adapters.py.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import * as qiang from "../src/index.js";

// biome-ignore lint/suspicious/noExplicitAny: the driver also sends invalid arguments, on purpose
type Arguments = any;

const clients = new Map<string, qiang.Client>();
const views = new Map<string, qiang.SalesView>();
const attempts = new Map<string, object[]>();
const running = new Map<number, AbortController>();

async function collect<T>(values: AsyncIterable<T>): Promise<T[]> {
  const all = [];
  for await (const value of values) all.push(value);
  return all;
}

async function readFeed(client: qiang.Client, { count, ...options }: Arguments, signal: AbortSignal) {
  const feed = client.changes({ ...options, signal });
  const changes = [];
  for await (const change of feed) {
    if (changes.push(change) === count) break;
  }
  return { changes, position: feed.position };
}

function open(name: string, args: Arguments): qiang.Client {
  const reported: object[] = [];
  attempts.set(name, reported);
  const onAttempt = (attempt: qiang.Attempt) => {
    if (args.hook === "fail") throw new Error("the hook fails on purpose");
    reported.push({ ...attempt, request_id: attempt.requestId, duration_ms: attempt.durationMs });
  };
  return new qiang.Client(args.nodes, {
    token: args.token,
    ca: args.ca ? readFileSync(args.ca) : undefined,
    getToken: args.token_file ? () => readFileSync(args.token_file, "utf8") : undefined,
    timeoutMs: args.timeout_ms,
    hedgeDelayMs: args.hedge_delay_ms,
    cancelAbandoned: args.cancel_abandoned,
    onAttempt: args.hook && onAttempt,
    fetch: args.own_fetch ? (url, init) => fetch(`${url}?own=fetch`, init) : undefined,
    getTraceparent: () => args.traceparent,
  });
}

function readView(view: qiang.SalesView, skuId: string, currency: string): object {
  const state = { loaded: view.loaded, stale: view.stale, error: view.error?.message, time: view.serverTime };
  return { ...state, sales: view.sales(skuId), best: view.bestOffer(skuId, currency) };
}

async function execute(
  op: string,
  name: string,
  args: Arguments,
  options: qiang.CallOptions & { signal: AbortSignal },
) {
  if (op === "abort") return running.get(args.call)?.abort();
  if (op === "open") return void clients.set(name, open(name, args));
  if (op === "attempts") return attempts.get(name);
  const client = clients.get(name);
  if (!client) throw new Error(`no client ${name}`);
  const { id, ...body } = args;
  const view = views.get(name) as qiang.SalesView;
  const operations: Record<string, () => Promise<unknown>> = {
    close: () => client.close(),
    reserve: () => client.reserve(body, options),
    settle: () => client.settle(id, body.items, { ...options, keys: body.keys }),
    grab: () => client.grab(body, options),
    grab_or_wait: () => client.grabOrWait(body, options),
    confirm: () => (body.items ? client.confirmItems(id, body.items, options) : client.confirm(id, options)),
    cancel: () => client.cancel(id, body, options),
    abandon: () => client.abandon(id, body.promotion_ids, options),
    erase: () => client.erase(id, options),
    get_order: () => client.getOrder(id, options),
    change_order: () => client.changeOrder(id, body, options),
    list_orders: () => collect(client.listOrders(body, options)),
    create_promotion: () => client.createPromotion(body, options),
    get_promotion: () => client.getPromotion(id, options),
    list_promotions: () => collect(client.listPromotions(body, options)),
    merge_promotion: () => client.mergePromotion(id, body, options),
    stop_promotion: () => client.stopPromotion(id, options),
    resume_promotion: () => client.resumePromotion(id, options),
    call_off_promotion: () => client.callOffPromotion(id, body, options),
    delete_promotion: () => client.deletePromotion(id, options),
    availability: () => client.availability(id, { ...options, ...body }),
    availability_list: () => client.availabilityList(body, options),
    change_own_copy: async () => {
      const list = await client.availabilityList({}, options);
      for (const { price } of list.promotions) if (price) price.promotion_cents++;
      return list;
    },
    open_view: async () => void views.set(name, client.salesView(body.channel)),
    read_view: async () => readView(view, id, body.currency),
    wait_for_view: () => view.waitUntilFresh(body.wait_ms),
    close_view: async () => view.close(),
    changes: () => readFeed(client, body, options.signal),
  };
  const operation = operations[op];
  if (!operation) throw new Error(`no operation ${op}`);
  return operation();
}

function describe(error: unknown): object {
  const details = { message: String(error), request_id: error instanceof qiang.QiangError ? error.requestId : null };
  if (error instanceof qiang.ApiError) return { error: "api", problem: error.problem, ...details };
  if (error instanceof qiang.UnavailableError) return { error: "unavailable", ...details };
  if (error instanceof qiang.OutcomeUnknownError) return { error: "unknown", ...details };
  return { error: error instanceof TypeError || error instanceof RangeError ? "argument" : "other", ...details };
}

for await (const line of createInterface({ input: process.stdin })) {
  const { call, op, client, args, timeout_ms: timeoutMs } = JSON.parse(line);
  const abort = new AbortController();
  running.set(call, abort);
  const start = performance.now();
  void execute(op, client, args, { timeoutMs, signal: abort.signal })
    .then((value) => ({ value }), describe)
    .then((outcome) => {
      running.delete(call);
      console.log(JSON.stringify({ call, ms: performance.now() - start, ...outcome }));
    });
}
process.exit();
