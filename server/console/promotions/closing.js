// The dialogs that take a promotion off sale: stop, call off, delete and discard.
//
// Invariant: a dialog names all that it takes away, also from the members of a pool. Stop ends a
// mistake that is still selling, so it never waits for the members.

import { currentToken } from "../base/access.js";
import { api, Problem } from "../base/api.js";
import { sum } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { time } from "../base/time.js";
import { openDialog } from "../parts/dialog.js";
import { command, paragraph, strong } from "../parts/parts.js";
import { objection, refusalText } from "../parts/refusal.js";
import { sentences, t } from "../texts/language.js";
import { names } from "./cells.js";
import { hasPendingDraw, isOpen } from "./find.js";
import { findMembers, remarkOnMembers } from "./pools.js";
import { nameOf, readSame, subjectOf } from "./subject.js";

/** @typedef {{ promotion: Promotion, members: Promotion[] }} Sale A promotion, and its members if it is a pool. */

/**
 * Reads a promotion again, and the members that an action affects.
 * @type {(shown: Promotion, isAffected: (member: Promotion) => boolean) => Promise<Sale>}
 */
async function readSale(shown, isAffected) {
  const promotion = await readSame(shown, ({ state }) => state !== "deleted");
  return { promotion, members: (await findMembers([promotion])).filter(isAffected) };
}

/** @param {Sale} sale */
const nameOfSale = ({ promotion }) => nameOf(promotion);

/** @param {Sale} sale */
const memberIds = ({ members }) => members.map(({ promotion_id }) => promotion_id);

/** @type {(members: Promotion[], deed: "stop" | "call_off" | "delete") => Child[]} */
const aboutMembers = (members, deed) =>
  members.length > 0 ? [strong(t(`${deed}.members`, { count: members.length })), names(members)] : [];

/**
 * The orders that leave a waiting list or a draw when the sale closes.
 * @param {Sale} sale
 */
function listedOrders({ promotion, members }) {
  const { entries = [], waiting = [] } = Object.groupBy([promotion, ...members], (one) =>
    hasPendingDraw(one) ? "entries" : "waiting",
  );
  /** @param {Promotion[]} promotions */
  const count = (promotions) => sum(promotions.map((one) => one.waiting ?? 0));
  return { entries: count(entries), waiting: count(waiting) };
}

/** @param {Sale} sale */
function aboutListedOrders(sale) {
  const { entries, waiting } = listedOrders(sale);
  return [
    waiting > 0 && strong(t("closing.waiting", { count: waiting })),
    entries > 0 && strong(t("closing.entries", { count: entries })),
  ];
}

/**
 * Which kinds of orders a sale has. Their numbers change all the time in a rush, so a dialog that
 * compared those could never be confirmed.
 * @param {Sale} sale
 */
function kindsOfOrders(sale) {
  const { entries, waiting } = listedOrders(sale);
  return [sale.promotion.held, entries, waiting].map((count) => count > 0);
}

/**
 * A stop does not move a draw.
 * @param {Partial<Promotion>[]} promotions
 */
export function aboutDraws(promotions) {
  const times = promotions.flatMap(({ draw }) => (draw && !draw.seed ? draw.at : [])).sort();
  return times.length > 0 && strong(t("stop.draw", { count: times.length, time: time(times[0]) }));
}

/** @param {Promotion} promotion */
export function stop(promotion) {
  const id = promotion.promotion_id;

  openDialog({
    title: t("stop.title", { id }),
    subject: subjectOf(
      promotion,
      (current) => isOpen(current) && current.state !== "stopped",
      () => null,
    ),
    about: [t("stop.about"), aboutDraws([promotion])],
    remark: remarkOnMembers([promotion], (members) => [...aboutMembers(members, "stop"), aboutDraws(members)]),
    action: t("stop.action"),
    danger: true,
    send: () => api.stopPromotion(id),
    done: () => t("stop.done", { id }),
  });
}

/** @param {Sale} sale */
function aboutDeleting(sale) {
  const { remaining, held, confirmed } = sale.promotion;
  return [
    sentences(
      t("delete.about"),
      isOpen(sale.promotion) && t("delete.unsold", { remaining }),
      held > 0 && t("delete.held", { held }),
    ),
    confirmed > 0 && strong(t("delete.paid", { confirmed })),
    ...aboutListedOrders(sale),
    ...aboutMembers(sale.members, "delete"),
  ];
}

/** @param {Promotion} promotion */
export function deletePromotion(promotion) {
  const id = promotion.promotion_id;

  openDialog({
    title: t("delete.title", { id }),
    subject: {
      read: () => readSale(promotion, isOpen),
      name: nameOfSale,
      essence: (sale) => [memberIds(sale), kindsOfOrders(sale), sale.promotion.confirmed > 0],
    },
    about: aboutDeleting,
    action: t("delete.action"),
    danger: true,
    send: () => api.deletePromotion(id),
    done: () => t("delete.done", { id }),
  });
}

/**
 * The call-off of a pool also releases the orders of members that have ended.
 * @param {Promotion} member
 */
const isAffectedByCallOff = (member) => isOpen(member) || member.held + member.confirmed > 0;

/** @param {Promotion} promotion */
async function readToCallOff(promotion) {
  if (currentToken()?.awaits_take_over) throw objection(t("call_off.awaits_take_over"));
  return readSale(promotion, isAffectedByCallOff);
}

/**
 * Whether some paid units may have cost nothing. The price may have been corrected since, so the revenue is checked too.
 * @param {Promotion} promotion
 */
function mayHaveFreeUnits({ confirmed, price, revenue = [] }) {
  const cents = price?.promotion_cents ?? 0;
  const netCents = sum(revenue.map((total) => total.paid_cents - total.refunded_cents));
  return confirmed > 0 && (cents === 0 || netCents < confirmed * cents);
}

/**
 * An order stores a refund only as an amount, so it keeps no trace of units that cost nothing.
 * @param {Sale} sale
 */
function aboutFreeUnits({ promotion, members }) {
  const ownUnits = promotion.confirmed - sum(members.map(({ confirmed }) => confirmed));
  if (![{ ...promotion, confirmed: ownUnits }, ...members].some(mayHaveFreeUnits)) return null;

  const changes = command(`qiang changes --promotion ${shellQuoted(promotion.promotion_id)}`);
  return paragraph(null, t("call_off.free_units"), " ", changes);
}

/** @param {string} word */
const shellQuoted = (word) => (/^[\p{L}\p{N}_.:-]+$/u.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/**
 * @param {Promotion} promotion
 * @param {string} [notice] Why the dialog has opened by itself.
 */
export function callOff(promotion, notice) {
  const id = promotion.promotion_id;

  /** @type {(sale: Sale, values: Values) => Child[]} */
  const about = (sale, { refund }) => {
    const { held, confirmed } = sale.promotion;
    return [
      notice && paragraph("notice warning", notice),
      t(isOpen(sale.promotion) ? "call_off.about" : "call_off.about_ended", { held }),
      refund ? strong(t("call_off.refunds", { confirmed })) : t("call_off.keeps", { confirmed }),
      refund && aboutFreeUnits(sale),
      ...aboutListedOrders(sale),
      ...aboutMembers(sale.members, "call_off"),
      t("call_off.shop"),
    ];
  };

  openDialog({
    title: t("call_off.title", { id }),
    subject: {
      read: () => readToCallOff(promotion),
      name: nameOfSale,
      // While buyers keep paying, the dialog asks again only once. `closeAndRefund` has the last word.
      essence: (sale, { refund, meant }) => [
        memberIds(sale),
        kindsOfOrders(sale),
        refund && !meant && sale.promotion.confirmed,
      ],
    },
    about,
    fields: [{ name: "refund", label: t("call_off.refund"), type: "checkbox" }],
    action: t("call_off.action"),
    danger: true,
    send: ({ refund }, tell, { shown }) => closeAndRefund(shown.promotion, Boolean(refund), tell),
    done: (text) => text,
  });
}

/**
 * Buyers can pay until their units are released. So the paid orders are cancelled in a second step,
 * and only if they still have the units that were `shown`.
 * @type {(shown: Promotion, refund: boolean, tell: (progress: string) => void) => Promise<string>}
 */
async function closeAndRefund(shown, refund, tell) {
  const id = shown.promotion_id;

  const closed = await release(id, false, tell);
  if (!closed.done) return t("call_off.again", { id, left: closed.held });

  const { confirmed } = closed;
  const done = t("call_off.done", { id });
  if (!refund || confirmed === 0) return sentences(done, confirmed > 0 && t("call_off.kept", { confirmed }));

  if (confirmed !== shown.confirmed) {
    callOff(closed, t("call_off.paid_meanwhile", { shown: shown.confirmed, confirmed }));
    return sentences(done, t("call_off.kept", { confirmed }));
  }

  const refunded = await release(id, true, tell);
  if (!refunded.done) return t("call_off.again", { id, left: refunded.confirmed });
  return sentences(done, t("call_off.refunded", { count: confirmed - refunded.confirmed }));
}

/**
 * A large call-off takes many requests. They go on as long as each gets further. The first request
 * without `refund` ends the sale, so any later failure must not read as if nothing had happened.
 * @type {(id: string, refund: boolean, tell: (progress: string) => void) => Promise<Promotion>}
 */
async function release(id, refund, tell) {
  for (let before = Infinity; ;) {
    const hasEnded = refund || before < Infinity;
    const promotion = await api.callOffPromotion(id, { refund }).catch((thrown) => {
      if (!hasEnded) throw thrown;
      const reason = refusalText(Problem.of(thrown));
      throw objection(t(refund ? "call_off.refund_failed" : "call_off.release_failed", { id, reason }));
    });

    const left = promotion.held + (refund ? promotion.confirmed : 0);
    if (promotion.done || left === 0) return { ...promotion, done: true };
    if (left >= before) return promotion;

    tell(t("call_off.progress", { left }));
    before = left;
  }
}

/**
 * The node refuses to discard a pool, so the dialog need not look for a new member.
 * @param {Promotion} promotion
 */
export function discard(promotion) {
  const id = promotion.promotion_id;

  openDialog({
    title: t("discard.title", { id }),
    subject: subjectOf(
      promotion,
      () => true,
      ({ version }) => version,
    ),
    about: [t("discard.about")],
    action: t("discard.action"),
    danger: true,
    send: () => api.discardPromotion(id),
    done: () => {
      location.hash = linkTo("promotions");
      return t("discard.done", { id });
    },
  });
}
