// The audit trail of one promotion or order: which token changed it, newest first.

import { api, Problem } from "../base/api.js";
import { element } from "../base/dom.js";
import { count, toAmount } from "../base/format.js";
import { span, time } from "../base/time.js";
import { link, moment, pages, paragraph, stateName, subheading, table } from "../parts/parts.js";
import { FIELDS } from "../texts/fields.js";
import { t, textIfKnown } from "../texts/language.js";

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
  position: "order.rank",
  state: "word.state",
};

/** The action already shows these fields. */
const IMPLIED = ["stopped", "closed"];

/** @type {{ key: string, at: number, page: Schemas["AuditEntries"] } | undefined} */
let kept;

/**
 * One page of the audit records that match `filter`. It is read again at once when `version` changes. Null if the node
 * is too old to have a trail.
 * @param {{ promotion_id: string, action: Maybe<string> } | { order_id: string }} filter
 * @param {unknown} version
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function loadAudit(filter, version, { after }, signal) {
  const key = JSON.stringify([filter, version, after]);
  if (kept?.key === key && performance.now() - kept.at < KEPT_MS) return kept.page;
  try {
    const page = await api.audit({ ...filter, after, order: "desc", limit: PAGE_ENTRIES }, signal);
    kept = { key, at: performance.now(), page };
    return page;
  } catch (thrown) {
    if (Problem.of(thrown).status === 404) return null;
    throw thrown;
  }
}

/** @type {(page: Schemas["AuditEntries"], place: Place, currency?: string) => Child} */
export function auditTrail({ entries, next, stale }, place, currency = "") {
  const rows = entries.map((entry) => ({
    key: entry.cursor,
    cells: [
      moment(entry.at),
      entry.by ?? t("audit.no_token"),
      [
        textIfKnown(`audited.${entry.action.replace(".", "_")}`) ?? entry.action,
        entry.order_id && [" ", link(entry.order_id, "orders", { order: entry.order_id })],
      ],
      details(entry, currency).map((text) => text && element("div", {}, text)),
    ],
  }));
  return [
    subheading(t("audit.title")),
    stale && paragraph(null, t("audit.stale")),
    rows.length > 0
      ? table(t("audit.title"), [t("audit.at"), t("audit.by"), t("audit.action"), t("audit.changes")], rows)
      : paragraph(null, t("audit.empty")),
    pages(place, next),
  ];
}

/** @type {(entry: Schemas["AuditEntry"], currency: string) => Maybe<string | false>[]} */
function details({ action, changes, released, handed_over, restocked }, currency) {
  // An audit record names the currency only if it changed, so amounts are shown without one.
  /** @param {Schemas["AuditChange"]} change */
  const line = (change) => changeText(change, currency, action === "promotion.created");
  return [
    ...changes.filter(({ field }) => !IMPLIED.includes(field)).map(line),
    released && t("audit.released", released),
    handed_over && action !== "order.handed_over" && t("audited.order_handed_over"),
    restocked === false && t("audit.not_restocked"),
  ];
}

/**
 * A field with its old and its new value.
 * @type {(change: Schemas["AuditChange"], currency: string, isNew?: boolean) => string}
 */
export function changeText({ field, old, new: value }, currency, isNew) {
  const [before, after] = [old, value].map((one) => valueText(field, one, currency));
  return t("word.named", { name: label(field), text: isNew ? after : `${before} → ${after}` });
}

/** @param {string} field A field that only a newer node knows keeps its name. */
function label(field) {
  if (field.startsWith("items.")) return t("audit.units_of", { id: field.slice("items.".length) });
  if (field.startsWith("limits.per_key.")) return `${t("field.per_key")} (${field.slice("limits.per_key.".length)})`;
  return textIfKnown(LABELS[field] ?? "") ?? field;
}

/** @type {(field: string, value: unknown, currency: string) => string} */
function valueText(field, value, currency) {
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
