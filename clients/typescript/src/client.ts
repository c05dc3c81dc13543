import { setTimeout as sleep } from "node:timers/promises";
import type * as api from "./api.js";
import { Batcher, encode } from "./batcher.js";
import { Call, checkDuration, TIMER_MS_MAX } from "./call.js";
import { nextRevision, settlementOf, summed, withoutSkus } from "./checkout.js";
import { ApiError, invalidRequest, OutcomeUnknownError, UnavailableError } from "./errors.js";
import { ChangeFeed, type ChangePage, type FeedOptions } from "./feed.js";
import { newHttp } from "./http.js";
import { type Node, Nodes } from "./nodes.js";
import { OrderQueues } from "./order-queues.js";
import { LEADER_READS_MAX, PAGE_READS_MAX, Reads } from "./reads.js";
import { isRefusal, type Reply } from "./reply.js";
import { Retrier } from "./retry.js";
import { SalesPages } from "./sales-pages.js";
import { PolledView, type SalesView } from "./sales-view.js";
import { type Request, Transport } from "./transport.js";

/** How long the cancel of an abandoned grab is retried in the background. */
const CANCEL_TIMEOUT_MS = 60_000;
/** The pause before a feed tries again after all nodes have failed. */
const FEED_PAUSE_MS = 1000;
/** Any other value is not sent, so that a faulty tracer cannot fail a call. */
const TRACEPARENT = /^[0-9a-f-]{55,}$/;

export interface ClientOptions {
  /** The bearer token. */
  token?: string | undefined;
  /** Returns the current token for each request, in place of `token`. */
  getToken?: (() => string) | undefined;
  /** The deadline of each call, including all retries. The default is 10 s. */
  timeoutMs?: number | undefined;
  /** How long a node may be silent before a health check, and how long that check may take. The default is 300 ms. */
  hedgeDelayMs?: number | undefined;
  /**
   * Whether to cancel a grab that may still be granted after its call has ended. The default is false. This is safe
   * only if you never repeat a grab, because an aborted repeat would cancel the first grant.
   */
  cancelAbandoned?: boolean | undefined;
  /** The content of a PEM file. This client then trusts only these certificate authorities. */
  ca?: string | Uint8Array | undefined;
  /** Sends the requests in place of `node:http`, for example through a proxy. It costs more CPU time. */
  fetch?: typeof fetch | undefined;
  /** Receives each attempt, for your metrics or traces. */
  onAttempt?: ((attempt: api.Attempt) => void) | undefined;
  /** Returns the W3C trace context of the current call. */
  getTraceparent?: (() => string | undefined) | undefined;
  /** Receives failures of background work, and a view's wrong arguments. The default is `console.warn`. */
  onWarning?: ((message: string) => void) | undefined;
}

interface ListPage {
  orders: api.Order[];
  promotions: api.Promotion[];
  next: string | null;
  may_repeat?: boolean;
}

/** A client for one cluster. Create one and share it: only the calls of one client are batched together. */
export class Client {
  readonly #options: ClientOptions;
  readonly #timeoutMs: number;
  readonly #transport: Transport;
  readonly #batcher: Batcher;
  /** Without a leader, its reads wait, and must not hold up product pages. */
  readonly #leaderReads: Reads;
  readonly #pageReads: Reads;
  readonly #retrier: Retrier;
  readonly #orders = new OrderQueues();
  readonly #views = new Set<SalesView>();
  #closing = false;

  /** `nodes` has the URL of each node, such as `http://10.0.0.1:7400`. */
  constructor(nodes: readonly string[], options: ClientOptions = {}) {
    this.#options = { ...options };
    this.#timeoutMs = checkDuration("timeoutMs", options.timeoutMs ?? 10_000);
    const hedgeDelayMs = Math.min(checkDuration("hedgeDelayMs", options.hedgeDelayMs ?? 300), TIMER_MS_MAX);
    const token = options.getToken ?? options.token;
    this.#transport = new Transport(new Nodes(nodes), hedgeDelayMs, newHttp(options.fetch, options.ca), token);
    this.#batcher = new Batcher(this.#transport);
    this.#leaderReads = new Reads(this.#transport, LEADER_READS_MAX);
    this.#pageReads = new Reads(this.#transport, PAGE_READS_MAX);
    this.#retrier = new Retrier(this.#transport, options.onAttempt && ((attempt) => void this.#report(attempt)));
  }

  /**
   * Makes the order hold exactly these items, whatever it held before. Call it at each checkout. No items release
   * everything. A refusal changes nothing. The default `revision` is the time of the call.
   */
  reserve(cart: api.GrabRequest, options?: api.CallOptions): Promise<api.GrabResult> {
    const grab = { ...cart, replace: true, revision: cart.revision ?? nextRevision() };
    return this.grab(grab, options);
  }

  /**
   * Reports a payment, and makes the order final: it confirms as much of the paid lines as possible, and cancels the
   * order if that is nothing. It never cancels a confirmed order. Repeating it is safe. An error, also
   * `order_not_found`, is no reason for a refund.
   */
  async settle(orderId: string, items: readonly api.Units[], options?: api.SettleOptions): Promise<api.Settlement> {
    const paid = summed(items);
    const keys = Object.keys(options?.keys ?? {}).length ? options?.keys : undefined;
    const json = encode({ settle: { order_id: orderId, items: [...paid.values()], keys } });
    return this.#onOrder(orderId, options, async (call) => {
      const reply = await this.#batched("settle", json, call);
      return settlementOf(bodyOf(reply), call.trace?.requestId);
    });
  }

  /** Reserves stock for an order. A refusal such as `sold_out` is a result, not an error. */
  async grab(grab: api.GrabRequest, options?: api.CallOptions): Promise<api.GrabResult> {
    const result = await this.#grab(grab, options);
    if (result.granted || "status" in result) return result;
    return { granted: false, status: 409, code: "order_waiting", detail: "the order is on a waiting list" };
  }

  /** Like `grab` for one promotion, but joins its waiting list if too few units are free, or enters its draw. */
  async grabOrWait(grab: api.GrabRequest, options?: api.CallOptions): Promise<api.GrabOrWaitResult> {
    const result = await this.#grab({ ...grab, wait: true }, options);
    return result.granted || "status" in result ? { ...result, waiting: false } : { ...result, waiting: true };
  }

  /** Of the results that are not granted, only a refusal has a `status`. */
  async #grab(
    grab: api.GrabRequest & { wait?: true; replace?: true },
    options: api.CallOptions | undefined,
  ): Promise<api.GrabResult | ({ granted: false } & api.Waiting)> {
    const json = encode({ grab });
    const call = this.#newCall(options);
    const ticket = this.#orders.enter(grab.order_id);
    this.#transport.health.beginGrab(call);
    const mayCancel = this.#options.cancelAbandoned && !grab.replace;
    let abandoned = false;
    try {
      if (ticket.previous && !this.#transport.health.refuses(call)) await call.waitFor(ticket.previous);
      const { body, problem } = await this.#batched("grab", json, call);
      if (problem) {
        if (!isRefusal(problem)) throw new ApiError(problem);
        // A promotion refused this copy, but it could still grant a copy that is stuck in another node.
        abandoned = call.uncertain && problem.promotion_id !== undefined && !problem.order;
        return { ...problem, granted: false };
      }
      const grant = body as api.Grant & api.Waiting & { outcome: string };
      if (grant.outcome === "waiting") {
        return { granted: false, order_id: grant.order_id, position: grant.position, replayed: grant.replayed };
      }
      if (grant.outcome !== "granted")
        throw new OutcomeUnknownError(`the outcome "${grant.outcome}" is not known`, {
          requestId: call.trace?.requestId,
        });
      return {
        granted: true,
        order_id: grant.order_id,
        replayed: grant.replayed,
        pay_by: grant.pay_by,
        items: grant.items,
        ...(grant.order && { changed: grant.changed ?? false, order: grant.order }),
      };
    } catch (error) {
      abandoned = error instanceof OutcomeUnknownError;
      throw error;
    } finally {
      call.finish();
      if (abandoned && mayCancel) void this.#cancelAbandoned(json).finally(ticket.leave);
      else ticket.leave();
    }
  }

  /** Marks all that an order holds as paid. For a cart, or after `reserve`, use `settle`. */
  async confirm(orderId: string, options?: api.CallOptions): Promise<api.OrderResult> {
    const json = encode({ confirm: { order_id: orderId } });
    return orderResult(await this.#onOrder(orderId, options, (call) => this.#batched("confirm", json, call)));
  }

  /** Marks only these items as paid. Unlike `settle`, it leaves a refused order as it is. */
  async confirmItems(
    orderId: string,
    items: readonly api.Units[],
    options?: api.CallOptions,
  ): Promise<api.OrderResult> {
    const json = encode({ confirm: { order_id: orderId, items: withoutSkus(items) } });
    return orderResult(await this.#onOrder(orderId, options, (call) => this.#batched("confirm", json, call)));
  }

  /** Releases all units of an order. */
  async cancel(orderId: string, cancel: api.Cancel, options?: api.CallOptions): Promise<api.OrderResult> {
    const json = encode({ cancel: { ...cancel, order_id: orderId } });
    return orderResult(await this.#onOrder(orderId, options, (call) => this.#batched("cancel", json, call)));
  }

  /**
   * Gives up an order id for good: releases its units, or blocks a grab that has not arrived yet. `promotionIds` are
   * those of the grab. A confirmed order stays, and the result is `order_confirmed`.
   */
  abandon(orderId: string, promotionIds: readonly string[], options?: api.CallOptions): Promise<api.OrderResult> {
    return this.cancel(orderId, abandonment(promotionIds), options);
  }

  async getOrder(orderId: string, options?: api.CallOptions): Promise<api.Order> {
    const request: Request = { method: "GET", path: `/v1/orders/${segment(orderId)}` };
    return bodyOf(await this.#onOrder(orderId, options, (call) => this.#execute(request, call)));
  }

  /**
   * Releases or takes units, moves the deadline or transfers the order. Not retried after an unknown outcome. It checks
   * no SKUs, so `take` must not name any.
   */
  async changeOrder(orderId: string, change: api.OrderChange, options?: api.CallOptions): Promise<api.OrderResult> {
    if (change.take?.some((line: api.Units) => line.sku_ids !== undefined)) {
      throw invalidRequest("take must not have sku_ids, because only a grab checks them");
    }

    const path = `/v1/orders/${segment(orderId)}`;
    const body = encode({ ...change, items: change.items && withoutSkus(change.items) });
    const request: Request = { method: "PATCH", path, body, once: true };
    return orderResult(await this.#onOrder(orderId, options, (call) => this.#execute(request, call)));
  }

  /** Reads the matching orders page by page, also across a failover. The timeout applies to each page. */
  listOrders(filter: api.OrderFilter = {}, options?: api.CallOptions): AsyncGenerator<api.Order, void> {
    return withoutRepeats(this.#pages("orders", { ...filter }, options));
  }

  async createPromotion(
    promotion: api.WithOptionalOriginalPrice<api.NewPromotion>,
    options?: api.CallOptions,
  ): Promise<api.Promotion> {
    return bodyOf(await this.#request({ method: "POST", path: "/v1/promotions", body: encode(promotion) }, options));
  }

  async getPromotion(id: string, options?: api.CallOptions): Promise<api.Promotion> {
    return bodyOf(await this.#request({ method: "GET", path: promotionPath(id) }, options));
  }

  /** Reads the matching promotions page by page. The timeout applies to each page. */
  async *listPromotions(
    filter: api.PromotionFilter = {},
    options?: api.CallOptions,
  ): AsyncGenerator<api.Promotion, void> {
    const { promotion_ids, ...rest } = filter;
    if (promotion_ids?.length === 0) return;
    for await (const page of this.#pages("promotions", { ...rest, promotion_id: promotion_ids }, options)) {
      yield* page.promotions;
    }
  }

  /** `{ limits: { per_ip: 500 } }` changes one limit and keeps the others. Not retried after an unknown outcome. */
  async mergePromotion(id: string, patch: api.PromotionPatch, options?: api.CallOptions): Promise<api.Promotion> {
    const request: Request = { method: "PATCH", path: promotionPath(id), body: encode(patch), once: true };
    return bodyOf(await this.#request({ ...request, contentType: "application/merge-patch+json" }, options));
  }

  /** Pauses a sale. Not retried after an unknown outcome. */
  async stopPromotion(id: string, options?: api.CallOptions): Promise<api.Promotion> {
    return bodyOf(await this.#request({ method: "POST", path: `${promotionPath(id)}/stop`, once: true }, options));
  }

  /** Not retried after an unknown outcome. */
  async resumePromotion(id: string, options?: api.CallOptions): Promise<api.Promotion> {
    return bodyOf(await this.#request({ method: "POST", path: `${promotionPath(id)}/resume`, once: true }, options));
  }

  /** Ends a sale and releases its held orders, and with `refund` its paid orders. */
  async callOffPromotion(id: string, { refund = false } = {}, options?: api.CallOptions): Promise<api.Promotion> {
    const request: Request = { method: "POST", path: `${promotionPath(id)}/call-off`, body: encode({ refund }) };
    return (await this.#untilDone<api.Promotion>("call-off", request, options)).at(-1) as api.Promotion;
  }

  async deletePromotion(id: string, options?: api.CallOptions): Promise<api.Promotion> {
    return bodyOf(await this.#request({ method: "DELETE", path: promotionPath(id) }, options));
  }

  /** The state, stock and price for a product page. The data can be up to 2 s old. */
  async availability(promotionId: string, options?: api.AvailabilityOptions): Promise<api.Availability> {
    const path = `/v1/availability?${query({ promotion_id: promotionId, channel: options?.channel })}`;
    return bodyOf(await this.#request({ method: "GET", path, anyNode: true }, options));
  }

  /**
   * The running and coming promotions of some SKUs, and some promotions by id. The data can be up to 2 s old. It is
   * older, and `stale`, only if no node has a leader.
   */
  async availabilityList(wanted: api.AvailabilityQuery, options?: api.CallOptions): Promise<api.AvailabilityList> {
    const { sku_ids: sku_id, promotion_ids: promotion_id, channel } = wanted;
    const current = wanted.current ? "true" : undefined;
    const path = `/v1/availability/list?${query({ sku_id, promotion_id, channel, current })}`;
    const { nodes, health } = this.#transport;
    const call = this.#newCall(options);
    let list: api.AvailabilityList | undefined;
    try {
      for (let tries = 1; ; tries++) {
        list = bodyOf<api.AvailabilityList>(await this.#execute({ method: "GET", path, anyNode: true }, call));
        // The node may be cut off from a cluster that still sells.
        if (list.stale && call.trace?.node) health.failed(call.trace.node);
        if (!(list.stale && tries < nodes.all.length && nodes.healthy().length)) return list;
      }
    } catch (error) {
      if (list && error instanceof UnavailableError) return list;
      throw error;
    } finally {
      call.finish();
    }
  }

  /**
   * Keeps the running and next sales of a channel in memory, and polls them every second. Create one view for each
   * channel. It does not wait for the first load.
   */
  salesView(channel: api.Channel): SalesView {
    if (this.#closing) throw new UnavailableError("the request was not executed: the client is closed");
    const pages = new SalesPages(this.#transport, this.#retrier, this.#timeoutMs, channel);
    const view: SalesView = new PolledView(pages, this.#warn.bind(this), () => this.#views.delete(view));
    this.#views.add(view);
    return view;
  }

  /**
   * Removes a buyer's account from its orders, and returns their number. It cannot be undone. While the account has
   * held or waiting orders, it throws an `ApiError` with the code `open_orders`.
   */
  async erase(pin: string, options?: api.CallOptions): Promise<number> {
    const request: Request = { method: "POST", path: `/v1/pins/${segment(pin)}/erase` };
    const steps = await this.#untilDone<{ erased_orders: number }>("erasure", request, options);
    return steps.reduce((sum, step) => sum + step.erased_orders, 0);
  }

  /** The change feed. While it follows the feed, it outlasts any outage of the cluster. */
  changes(options: FeedOptions = {}): ChangeFeed {
    const { types: type, promotion_id, order_id, follow = true, signal } = options;
    return new ChangeFeed(options, async ({ cursor: after, history }, waitMs) => {
      const path = `/v1/changes?${query({ after, history, type, promotion_id, order_id, wait_ms: waitMs })}`;
      const timeoutMs = this.#timeoutMs + waitMs;
      try {
        const page = bodyOf<ChangePage>(await this.#request({ method: "GET", path, waitMs }, { timeoutMs, signal }));
        if (page.next && page.end && page.history) return page;
        throw new UnavailableError("the response is not a page of the change feed");
      } catch (error) {
        if (signal?.aborted) return undefined;
        if (!(error instanceof UnavailableError) || !follow || this.#closing) throw error;
        this.#warn(`cannot read the change feed, and will try again: ${error.message}`);
        return sleep(FEED_PAUSE_MS, undefined);
      }
    });
  }

  /** Closes the views, and rejects new calls. Waits up to the timeout for calls on orders and for cancels. */
  async close(): Promise<void> {
    this.#closing = true;
    for (const view of this.#views) view.close();
    const call = new Call(this.#timeoutMs);
    await call.wait((deliver) => void this.#orders.drained().then(deliver));
    call.finish();
    this.#transport.close();
  }

  #newCall(options: api.CallOptions | undefined): Call {
    if (this.#closing) throw new UnavailableError("the request was not executed: the client is closed");
    const traceparent = this.#options.getTraceparent?.()?.match(TRACEPARENT)?.[0];
    return new Call(options?.timeoutMs ?? this.#timeoutMs, options?.signal, traceparent);
  }

  async #onOrder<T>(
    orderId: string,
    options: api.CallOptions | undefined,
    run: (call: Call) => Promise<T>,
  ): Promise<T> {
    const call = this.#newCall(options);
    const ticket = this.#orders.enter(orderId);
    try {
      if (ticket.previous) await call.waitFor(ticket.previous);
      return await run(call);
    } finally {
      call.finish();
      ticket.leave();
    }
  }

  #batched(operation: string, json: string, call: Call): Promise<Reply> {
    return this.#retrier.run(operation, call, "idempotent", () => this.#batcher.send(json, call));
  }

  #execute(request: Request, call: Call): Promise<Reply> {
    const effect = request.method === "GET" ? "read" : request.once ? "once" : "idempotent";
    if (effect === "read" && !request.waitMs) {
      const reads = request.anyNode ? this.#pageReads : this.#leaderReads;
      return this.#retrier.run(request, call, effect, () => reads.send(request, call));
    }
    return this.#retrier.run(request, call, effect, () => this.#transport.exchange(request, call));
  }

  #request(request: Request, options: api.CallOptions | undefined): Promise<Reply> {
    const call = this.#newCall(options);
    return this.#execute(request, call).finally(() => call.finish());
  }

  /** Repeats a request that works in steps, and returns the response to each step. */
  async #untilDone<T>(name: string, request: Request, options: api.CallOptions | undefined): Promise<T[]> {
    const call = this.#newCall(options);
    const steps: (T & { done?: boolean })[] = [];
    try {
      do steps.push(bodyOf(await this.#execute(request, call)));
      while (steps.at(-1)?.done === false);
      return steps;
    } catch (cause) {
      if (!steps.length) throw cause;
      throw new OutcomeUnknownError(`the ${name} may be incomplete`, { cause, requestId: call.trace?.requestId });
    } finally {
      call.finish();
    }
  }

  async *#pages(name: string, filter: Query, options: api.CallOptions | undefined): AsyncGenerator<ListPage, void> {
    let after: string | undefined;
    let node: Node | undefined;
    for (let mayRepeat = false; ;) {
      // A node remembers the lists that it serves, so all pages come from the same node.
      const request: Request = { method: "GET", path: `/v1/${name}?${query({ ...filter, after })}`, node };
      const call = this.#newCall(options);
      const reply = await this.#execute(request, call).finally(() => call.finish());
      node = call.trace?.node;
      if (after !== undefined && reply.problem?.code === "orders_moved") {
        // The new leader stores the orders in another sequence, so the list starts again.
        [after, mayRepeat] = [undefined, true];
        continue;
      }
      const page = bodyOf<ListPage>(reply);
      mayRepeat ||= page.may_repeat === true;
      yield { ...page, may_repeat: mayRepeat };
      if (!page.next) return;
      after = page.next;
    }
  }

  /** Takes the grab as JSON, because the caller may have changed its object since. */
  async #cancelAbandoned(grabJson: string): Promise<void> {
    const { order_id, items } = (JSON.parse(grabJson) as { grab: api.GrabRequest }).grab;
    const call = new Call(CANCEL_TIMEOUT_MS);
    try {
      const json = encode({ cancel: { order_id, ...abandonment(items.map((item) => item.promotion_id)) } });
      orderResult(await this.#batched("cancel", json, call));
    } catch (error) {
      this.#warn(`cannot cancel the abandoned order ${order_id}; it may hold stock until it expires: ${error}`);
    } finally {
      call.finish();
    }
  }

  /** A hook that throws or rejects must not change the result of the call. */
  async #report(attempt: api.Attempt): Promise<void> {
    try {
      await this.#options.onAttempt?.(attempt);
    } catch (error) {
      this.#warn(`onAttempt failed: ${error}`);
    }
  }

  #warn(message: string): void {
    (this.#options.onWarning ?? console.warn)(`qiang: ${message}`);
  }
}

function abandonment(promotionIds: readonly string[]): api.Cancel {
  return { reason: "downstream", promotion_ids: [...new Set(promotionIds)] };
}

async function* withoutRepeats(pages: AsyncIterable<ListPage>): AsyncGenerator<api.Order, void> {
  const seen = new Set<string>();
  for await (const page of pages) {
    for (const order of page.orders) {
      if (page.may_repeat && seen.has(order.order_id)) continue;
      seen.add(order.order_id);
      yield order;
    }
  }
}

function bodyOf<T>({ body, problem }: Reply): T {
  if (problem) throw new ApiError(problem);
  return body as T;
}

function orderResult(reply: Reply): api.OrderResult {
  return reply.problem && isRefusal(reply.problem)
    ? { ...reply.problem, ok: false }
    : { ok: true, order: bodyOf(reply) };
}

function promotionPath(id: string): string {
  return `/v1/promotions/${segment(id)}`;
}

/** URL parsers remove the segments "." and "..", so the request would reach another route. */
function segment(id: string): string {
  if (/^\.{0,2}$/.test(id)) throw invalidRequest(`"${id}" is not a valid id`);
  return encodeURIComponent(id);
}

type Query = Record<string, string | number | Date | readonly string[] | undefined>;

function query(parameters: Query): string {
  const pairs = [];
  for (const name in parameters) {
    const values = parameters[name] ?? [];
    for (const value of Array.isArray(values) ? values : [values]) {
      pairs.push(`${name}=${encodeURIComponent(value instanceof Date ? value.toISOString() : value)}`);
    }
  }
  return pairs.join("&");
}
