import { setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import type { Availability } from "./api.js";
import { QiangError, UnavailableError } from "./errors.js";
import type { Page, SalesPages, TimedSale } from "./sales-pages.js";

/** The pause between two polls. It is up to half of this shorter or longer, so that a poll meets a sale's start. */
const POLL_INTERVAL_MS = 1000;
/** Without a successful poll for this long, nothing can be bought. It allows for a failover during a poll. */
const FRESH_MS = 5000;
const WAIT_STEP_MS = 10;
const CURRENCY = /^[A-Z]{3}$/;

/** The running and next sales of one channel, in memory. No read waits for qiang or throws. The sales are frozen. */
export interface SalesView {
  /** False until the first load. The view is empty until then, whatever is on sale. */
  readonly loaded: boolean;
  /** True before the first load, in an outage and after `close`. Nothing is buyable then. */
  readonly stale: boolean;
  /** Why the last poll failed. Undefined if it succeeded, or if none has ended yet. */
  readonly error: QiangError | undefined;
  /** The time on qiang's clock, for countdowns. Before the first load, it is this machine's. */
  readonly serverTime: Date;
  /** The running and the next sales of a SKU, by start time. */
  sales(skuId: string): Availability[];
  /** The sale with the lowest price that applies now, or undefined for the usual price. A pending draw comes last. */
  bestOffer(skuId: string, currency: string): Availability | undefined;
  /** Returns false if the view is still stale after that time. */
  waitUntilFresh(timeoutMs: number): Promise<boolean>;
  /** Stops the polls. Closing the client does so too. */
  close(): void;
}

export class PolledView implements SalesView {
  error: QiangError | undefined;
  readonly #closed = new AbortController();
  readonly #onClose: () => void;
  readonly #warn: (message: string) => void;
  readonly #warned = new Set<string>();
  /** By the value of `after` that reads them. */
  #pages = new Map<string, Page>();
  #bySku = new Map<string, TimedSale[]>();
  #nextStartMs = Infinity;
  /** The server's Unix time minus `performance.now()`. */
  #clockOffsetMs = Date.now() - performance.now();
  #freshUntil = -Infinity;

  constructor(source: SalesPages, warn: (message: string) => void, onClose: () => void) {
    this.#onClose = onClose;
    this.#warn = warn;
    void this.#poll(source);
  }

  get loaded(): boolean {
    return this.#pages.size > 0;
  }

  get stale(): boolean {
    return this.#closed.signal.aborted || performance.now() >= this.#freshUntil;
  }

  get serverTime(): Date {
    return new Date(this.#nowMs());
  }

  sales(skuId: string): Availability[] {
    if (typeof skuId !== "string") this.#warnOnce("cannot find a sale, because the SKU is not a string", skuId);
    const [nowMs, isStale] = [this.#nowMs(), this.stale];
    const current = this.#bySku.get(skuId)?.filter(({ endMs }) => nowMs < endMs) ?? [];
    return current.map(({ sale }) => (isStale ? markedStale(sale) : sale));
  }

  bestOffer(skuId: string, currency: string): Availability | undefined {
    if (typeof currency !== "string" || !CURRENCY.test(currency)) {
      this.#warnOnce("cannot find an offer, because the currency is not three capital letters such as USD", currency);
    }
    const offers = this.sales(skuId).filter((sale) => sale.price_state === "promotion" && sale.currency === currency);
    return offers.sort(compareOffers)[0];
  }

  async waitUntilFresh(timeoutMs: number): Promise<boolean> {
    for (const deadline = performance.now() + timeoutMs; this.stale; await sleep(WAIT_STEP_MS)) {
      if (this.#closed.signal.aborted || !(performance.now() < deadline)) return false;
    }
    return true;
  }

  close(): void {
    this.#closed.abort();
    this.#onClose();
  }

  /** A shop repeats a wrong argument on every page. */
  #warnOnce(message: string, argument: unknown): void {
    if (this.#warned.has(message)) return;
    this.#warned.add(message);
    try {
      this.#warn(`${message}: ${inspect(argument)}`);
    } catch {
      // No read throws, even if the shop's `onWarning` does.
    }
  }

  #nowMs(): number {
    return performance.now() + this.#clockOffsetMs;
  }

  async #poll(source: SalesPages): Promise<void> {
    const { signal } = this.#closed;
    while (!signal.aborted) {
      const error = await this.#refresh(source, signal).catch((cause) =>
        cause instanceof QiangError ? cause : new UnavailableError(`cannot read the list of sales: ${cause}`),
      );
      if (signal.aborted) return;
      if (error && !this.error) {
        this.#warn(`cannot read the current sales, so none is buyable for now: ${error.message}`);
      }
      this.error = error;
      this.#freshUntil = error ? -Infinity : performance.now() + FRESH_MS;
      await sleep(this.#pauseMs(), undefined, { ref: false });
    }
  }

  /** Returns an error if the pages are stale. */
  async #refresh(source: SalesPages, signal: AbortSignal): Promise<QiangError | undefined> {
    const pages = new Map<string, Page>();
    let error: QiangError | undefined;
    let isChanged = false;
    let clockOffsetMs = this.#clockOffsetMs;
    for (let after = ""; !pages.has(after);) {
      const known = this.#pages.get(after);
      const page = await source.read(after, known, signal);
      if (page.isStale) error = new UnavailableError("no node has a leader");
      // A node without a leader may know less than the view does.
      if (error && this.loaded) return error;
      isChanged ||= page.sales !== known?.sales;
      pages.set(after, page);
      [after, clockOffsetMs] = [page.next, page.clockOffsetMs];
    }
    if (isChanged) this.#index([...pages.values()].flatMap((page) => page.sales));
    this.#pages = pages;
    this.#clockOffsetMs = clockOffsetMs;
    return error;
  }

  #index(sales: TimedSale[]): void {
    // The pages are sorted by id, and the sort is stable.
    sales.sort((one, other) => (one.startMs === other.startMs ? 0 : one.startMs - other.startMs));
    const bySku = new Map<string, TimedSale[]>();
    for (const timed of sales) {
      for (const skuId of timed.sale.sku_ids ?? []) {
        const own = bySku.get(skuId);
        if (!own) bySku.set(skuId, [timed]);
        else if (own.at(-1) !== timed) own.push(timed);
      }
    }
    this.#bySku = bySku;
    this.#nextStartMs = sales.find(({ sale }) => sale.state === "scheduled")?.startMs ?? Infinity;
  }

  #pauseMs(): number {
    const untilStartMs = this.#nextStartMs - this.#nowMs();
    if (this.error || untilStartMs > 1.5 * POLL_INTERVAL_MS) return POLL_INTERVAL_MS;
    // A timer may fire up to a millisecond early.
    return Math.max(Math.ceil(untilStartMs) + 1, POLL_INTERVAL_MS / 2);
  }
}

function compareOffers(one: Availability, other: Availability): number {
  const byDraw = Number(one.reason === "draw_pending") - Number(other.reason === "draw_pending");
  return byDraw || (one.current_price_cents ?? 0) - (other.current_price_cents ?? 0);
}

/** As in a stale list from a node. */
function markedStale(sale: Availability): Availability {
  return { ...sale, buyable: false, waiting_list_open: false, stale: true, reason: sale.reason ?? "unavailable" };
}
