// The audit trail of one promotion or order: which token changed it, newest first.

import { api } from "../base/api.js";
import { element } from "../base/dom.js";
import { count, toAmount } from "../base/format.js";
import { span, time } from "../base/time.js";
import { link, moment, pages, paragraph, stateName, subheading, table } from "../parts/parts.js";
import { FIELDS } from "../texts/fields.js";
import { t, textIfKnown } from "../texts/language.js";
import { titleAndId } from "./cells.js";

const PAGE_ENTRIES = 20;

/** A search can read the whole trail, so the page of an unchanged promotion or order is kept this long. */
const KEPT_MS = 5000;

/** @type {Partial<Record<string, string>>} The text that names each field. */
const LABELS = {
  ...Object.fromEntries(FIELDS.map(({ name, path }) => [path, `field.${name}`])),
  stock: "field.quantity",
  imported_quantity: "audit.imported_quantity",
  "draw.commitment": "draw.commitment",
  pay_by: "audit.pay_by",
  state: "word.state",
};

/** The action already shows these fields. */
const IMPLIED = ["stopped", "closed", "position"];

/** @type {Map<string, { at: number, page: Schemas["AuditEntries"] }>} The pages that were read last, by request. */
const kept = new Map();

/**
 * One page of the audit records that match `filter`. It is read again at once when `version` changes.
 * @param {Query} filter
 * @param {unknown} version
 * @param {Partial<Place>} place
 * @param {AbortSignal} signal
 */
export async function loadAudit(filter, version, { after }, signal) {
  for (const [key, { at }] of kept) if (performance.now() - at >= KEPT_MS) kept.delete(key);

  const key = JSON.stringify([filter, version, after]);
  const known = kept.get(key);
  if (known) return known.page;

  const page = await api.audit({ limit: PAGE_ENTRIES, ...filter, after, order: "desc" }, signal);
  kept.set(key, { at: performance.now(), page });
  return page;
}

/**
 * The promotions whose quantities in an order these records have changed.
 * @param {Schemas["AuditEntry"][]} entries
 */
export const itemsIn = (entries) =>
  entries.flatMap(({ changes }) => changes.flatMap(({ field }) => /^items\.(.+)/.exec(field)?.[1] ?? []));

/** @typedef {{ currency?: string, titles?: Map<string, string> }} Context */

/** @type {(page: Schemas["AuditEntries"], place: Place, context: Context) => Child} */
export function auditTrail({ entries, next, stale }, { currency: pageCurrency, ...place }, context) {
  // A record names the currency only if it changed. So it is traced back from today's, also from page to page.
  const currencies = [(place.after && pageCurrency) || (context.currency ?? "")];
  for (const [at, { changes }] of entries.entries()) currencies.push(currencyBefore(changes, currencies[at]));

  const shown = [...entries.entries()].filter(([at, entry]) => !continuesCallOff(entry, entries[at + 1]));
  const rows = shown.map(([at, entry]) => ({
    key: entry.cursor,
    cells: [
      moment(entry.at),
      entry.by ?? t("audit.no_token"),
      [actionText(entry), entry.order_id && [" ", link(entry.order_id, "orders", { order: entry.order_id })]],
      details(entry, { ...context, currency: currencies[at] }).map((text) => text && element("div", {}, text)),
    ],
  }));

  return [
    subheading(t("audit.title")),
    stale && paragraph(null, t("audit.stale")),
    rows.length > 0
      ? table(t("audit.title"), [t("audit.at"), t("audit.by"), t("audit.action"), t("audit.changes")], rows)
      : paragraph(null, t("audit.empty")),
    pages({ ...place, currency: currencies.at(-1) }, next),
  ];
}

/**
 * Each further request of a call-off has an empty record. The next record says what that request has released.
 * @type {(entry: Schemas["AuditEntry"], previous?: Schemas["AuditEntry"]) => boolean}
 */
const continuesCallOff = ({ action, promotion_id, released }, previous) =>
  action === "promotion.called_off" &&
  !released &&
  previous?.action === action &&
  previous.promotion_id === promotion_id;

/**
 * The node records an exchange for cheaper units as a refund, a move as any other change, and every step of a call-off
 * as a call-off.
 * @type {(entry: Schemas["AuditEntry"]) => string}
 */
function actionText({ action, items = [], changes, released }) {
  if (released?.held_orders && released.paid_orders) return t("audited.orders_released_and_refunded");
  if (released) return t(released.paid_orders > 0 ? "audited.orders_refunded" : "audited.orders_released");
  if (action === "order.refunded" && items.some(({ taken }) => taken)) return t("audited.order_exchanged_refunded");
  if (changes.some(({ field }) => field === "position")) return t("audited.order_moved");
  return textIfKnown(`audited.${action.replace(".", "_")}`) ?? action;
}

/** @type {(entry: Schemas["AuditEntry"], context: Context) => Maybe<string | false>[]} */
function details({ action, changes, released, handed_over, restocked }, { currency = "", titles }) {
  const shown = changes.filter(({ field }) => !IMPLIED.includes(field));
  const options = { isNew: action === "promotion.created", titles, oldCurrency: currencyBefore(changes, currency) };
  return [
    ...shown.map((change) => changeText(change, currency, options)),
    released && t("audit.released", released),
    handed_over && action !== "order.handed_over" && t("audited.order_handed_over"),
    restocked === false && t("audit.not_restocked"),
  ];
}

/**
 * The currency before some changes, given the one after them.
 * @type {(changes: Schemas["AuditChange"][], currency: string) => string}
 */
const currencyBefore = (changes, currency) =>
  String(changes.find(({ field }) => field === "price.currency")?.old ?? currency);

/**
 * A field with its old and its new value.
 * @type {(change: Schemas["AuditChange"], currency: string,
 *   options?: { isNew?: boolean, titles?: Map<string, string>, oldCurrency?: string }) => string}
 */
export function changeText({ field, old, new: value }, currency, { isNew, titles, oldCurrency = currency } = {}) {
  const [before, after] = [valueText(field, old, oldCurrency), valueText(field, value, currency)];
  return t("word.named", { name: label(field, titles), text: isNew ? after : `${before} → ${after}` });
}

/**
 * A field that only a newer node knows keeps its name.
 * @type {(field: string, titles?: Map<string, string>) => string}
 */
export function label(field, titles) {
  if (field.startsWith("items.")) return t("audit.units_of", { id: titleAndId(field.slice("items.".length), titles) });
  if (field.startsWith("limits.per_key.")) return `${t("field.per_key")} (${field.slice("limits.per_key.".length)})`;
  return textIfKnown(LABELS[field] ?? "") ?? field;
}

/** @type {(field: string, value: unknown, currency: string) => string} */
export function valueText(field, value, currency) {
  if (Array.isArray(value)) {
    const names = value.map((one) => (field === "channels" && textIfKnown(`channel.${one}`)) || one);
    return names.join(", ") || t("word.none");
  }
  if (value === null || value === "") return t("word.none");
  if (typeof value === "boolean") return t(value ? "word.yes" : "word.no");
  if (typeof value === "number") {
    if (field.endsWith("_cents")) return toAmount(value, currency);
    return field.endsWith("_ms") ? span(value) : count(value);
  }
  if (field === "state") return stateName(String(value));
  return /[._]at$|^pay_by$/.test(field) ? time(String(value)) : String(value);
}
