// Reads the pages of all current sales. A page that has not changed is not sent again.

import type { Availability, AvailabilityList } from "./api.js";
import { Call } from "./call.js";
import { ApiError, QiangError, UnavailableError } from "./errors.js";
import type { Node } from "./nodes.js";
import type { Reply } from "./reply.js";
import type { Retrier } from "./retry.js";
import type { Request, Transport } from "./transport.js";

/** A sale with its times as Unix milliseconds. A time that is not set is infinite. */
export interface TimedSale {
  readonly sale: Availability;
  readonly startMs: number;
  readonly endMs: number;
}

export interface Page {
  readonly sales: readonly TimedSale[];
  /** Empty on the last page. */
  readonly next: string;
  readonly isStale: boolean;
  readonly etag: string | undefined;
  /** The server's Unix time minus `performance.now()`. */
  readonly clockOffsetMs: number;
}

export class SalesPages {
  constructor(
    readonly transport: Transport,
    readonly retrier: Retrier,
    readonly timeoutMs: number,
    readonly channel: string,
  ) {}

  /** The page is stale, or rejected, only if no other node does better. */
  async read(after: string, known: Page | undefined, signal: AbortSignal): Promise<Page> {
    const { nodes, health } = this.transport;
    const query = `channel=${encodeURIComponent(this.channel)}${after && `&after=${encodeURIComponent(after)}`}`;
    const path = `/v1/availability/list?all=true&current=true&${query}`;
    const request: Request = { method: "GET", path, anyNode: true, etag: known?.etag, background: true };
    const call = new Call(this.timeoutMs, signal).inBackground();
    const tried = new Set<Node | undefined>();
    try {
      for (let tries = 1; ; tries++) {
        const reply = await this.retrier.run(request, call, "read", () => this.transport.exchange(request, call));
        const result = pageOf(reply, known);
        if (!(result instanceof QiangError)) {
          if (!result.isStale) return result;
          // The node may be cut off from a cluster that still sells.
          if (call.trace?.node) health.failed(call.trace.node);
        }
        tried.add(call.trace?.node);
        request.node = nodes.healthy().find((node) => !tried.has(node));
        if (request.node && tries < nodes.all.length) continue;
        if (result instanceof QiangError) throw result;
        return result;
      }
    } finally {
      call.finish();
    }
  }
}

function pageOf(reply: Reply, known: Page | undefined): Page | QiangError {
  if (reply.problem) return new ApiError(reply.problem);
  if (known && reply.status === 304) {
    return reply.serverTime ? { ...known, clockOffsetMs: Date.parse(reply.serverTime) - performance.now() } : known;
  }
  const list = (reply.body ?? {}) as AvailabilityList & { next?: string | null };
  const clockOffsetMs = Date.parse(list.server_time) - performance.now();
  const hasSales = Array.isArray(list.promotions) && list.promotions.every((sale) => sale);
  // Even the last page has `next`. A list without it may be incomplete.
  if (Number.isNaN(clockOffsetMs) || !hasSales || list.next === undefined) {
    return new UnavailableError("the list of sales is malformed");
  }
  const sales = list.promotions.map(timed);
  return { sales, next: list.next ?? "", isStale: list.stale, etag: reply.etag, clockOffsetMs };
}

/** All readers share a sale, so it is frozen. */
function timed(sale: Availability): TimedSale {
  Object.freeze(sale.price);
  Object.freeze(sale.sku_ids);
  return {
    sale: Object.freeze(sale),
    startMs: sale.starts_at ? Date.parse(sale.starts_at) : -Infinity,
    endMs: sale.ends_at ? Date.parse(sale.ends_at) : Infinity,
  };
}
