// One promotion: how it stands, how it sold, all its terms, and who changed it.

import { may } from "../base/access.js";
import { api } from "../base/api.js";
import { element, redraw } from "../base/dom.js";
import { count, money } from "../base/format.js";
import { span } from "../base/time.js";
import {
  badge,
  facts,
  heading,
  moment,
  momentAndHowFar,
  numbers,
  paragraph,
  ROWS,
  subheading,
  table,
  tiles,
} from "../parts/parts.js";
import { rateText } from "../parts/rate.js";
import { loadPicture, loadPoolPictures, picture } from "../picture/picture.js";
import { sentences, t, textIfKnown } from "../texts/language.js";
import { actions } from "./actions.js";
import { auditTrail, loadAudit } from "./audit.js";
import { hasTwoPrices, limit, named, saleTime, stock, stockCell } from "./cells.js";
import { fairFacts, fairTiles } from "./fair.js";
import { byStart, endOf, isOpen, isUnused, startOf } from "./find.js";
import { loadFirstMembers } from "./pools.js";
import { loadExchanged, revenueTiles } from "./revenue.js";
import { reasonsNow, stateOf } from "./standing.js";

/** @import { Problem } from "../base/api.js" */
/** @import { FirstMembers } from "./pools.js" */

/** How many records of the history are searched for the latest change of the price. */
const PRICE_SEARCH_ENTRIES = 100;

export const needs = "read_promotions";

/** @param {Place} place */
export const title = ({ id = "" }) => id;

/**
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function load(place, signal) {
  const { id = "" } = place;
  const [promotion, timeline] = await Promise.all([
    api.promotion(id, signal),
    may("read_timeline") && loadPicture({ promotion_id: id }, place, signal),
  ]);
  const [pools, hasOriginalPrice, search] = await Promise.all([
    timeline && loadPoolPictures(promotion, place, signal),
    may("change_promotions") && findOriginalPrice(promotion, signal),
    loadFirstMembers(promotion),
    loadExchanged([promotion], signal),
  ]);

  // A merchandiser may read the changes of the promotion, but not those of its orders.
  const filter = { promotion_id: id, action: may("read_audit") ? null : "promotion" };
  const audit =
    (may("read_audit") || may("change_promotions")) && (await loadAudit(filter, promotion.version, place, signal));
  return { promotion: { ...promotion, hasOriginalPrice }, search, timeline, pools: pools || [], audit };
}

/**
 * Whether the price has an original price. The node reports a single price as its own original price, so
 * only the history shows that the sale price was raised to an original price that stayed.
 * @type {(promotion: Promotion, signal: AbortSignal) => Promise<boolean>}
 */
async function findOriginalPrice({ promotion_id, price, version }, signal) {
  if (!price) return false;
  if (hasTwoPrices(price)) return true;
  if (version === 1) return false;

  const history = await loadAudit(
    { promotion_id, action: "promotion", limit: PRICE_SEARCH_ENTRIES },
    version,
    {},
    signal,
  );
  const fields = history?.entries.map(({ changes }) => changes.map(({ field }) => field));
  const latest = fields?.find((names) => names.some((name) => name.endsWith("_cents")));
  return Boolean(latest && !latest.includes("price.original_cents"));
}

/** @type {(loaded: Loaded<typeof load>, place: Place) => Child} */
export const show = ({ promotion, search, timeline, pools, audit }, place) => [
  heading(
    promotion.title.trim() || promotion.promotion_id,
    actions(promotion, mayDiscard(promotion, search, timeline)),
  ),
  standing(promotion, search),
  tiles([
    [t("counter.remaining"), stock(promotion)],
    ...fairTiles(promotion),
    [t("counter.held"), count(promotion.held), t("counter.held_means")],
    [t("counter.confirmed"), count(promotion.confirmed), t("counter.confirmed_means")],
    ...revenueTiles([promotion]),
    saleTime(promotion),
  ]),
  search.members && search.members.length > 0 && memberTable(search.members),
  timeline && picture(timeline, place, ["whole", "rush", "hour", "minutes"], { promotion, pools }),
  subheading(t("terms.terms")),
  terms(promotion),
  technicalDetails(promotion),
  audit && auditTrail(audit, place, { currency: promotion.price?.currency }),
];

/**
 * An order that has left a waiting list or a draw is in no counter of the promotion, but its timeline has it.
 * @type {(promotion: Promotion, search: FirstMembers, timeline: Timeline | Problem | false) => boolean}
 */
function mayDiscard(promotion, { members }, timeline) {
  const hadWaitingOrders = timeline && "totals" in timeline && timeline.totals.waiting;
  return may("change_promotions") && isUnused(promotion) && !hadWaitingOrders && members?.length === 0;
}

/** @type {(promotion: Promotion, search: FirstMembers) => Child} */
function standing(promotion, { members, hasFailed }) {
  const state = stateOf(promotion);
  const reasons = reasonsNow(promotion);

  return [
    paragraph("lead", badge(state), promotion.title.trim() && element("code", {}, promotion.promotion_id)),
    reasons.length > 0 && paragraph(state === "blocked" ? "notice trouble" : "note", sentences(...reasons)),
    Boolean(members?.length) && paragraph("note", t("members.about")),
    !members && paragraph("note", t(hasFailed ? "members.unknown" : "members.searching")),
  ];
}

/** @param {Promotion[]} members */
function memberTable(members) {
  const figures = [t("counter.remaining"), t("counter.held"), t("counter.confirmed")].map(numbers);
  const columns = [t("word.promotion"), t("word.state"), ...figures, t("terms.starts")];

  const rows = members
    .slice(0, ROWS)
    .sort(byStart)
    .map((member) => ({
      key: member.promotion_id,
      cells: [
        named(member),
        badge(stateOf(member)),
        stockCell(member),
        count(member.held),
        count(member.confirmed),
        momentAndHowFar(startOf(member)),
      ],
    }));

  return [
    subheading(t("members.title")),
    table(t("members.title"), columns, rows),
    members.length > ROWS && paragraph("note", t("members.more", { count: ROWS })),
  ];
}

/** @param {Promotion} promotion */
function terms(promotion) {
  const { limits, price, rate, called_off_at } = promotion;
  const end = endOf(promotion);

  return facts([
    [t("terms.starts"), momentAndHowFar(startOf(promotion))],
    [t("terms.ends"), end ? momentAndHowFar(end) : isOpen(promotion) && t("word.never")],
    [t("state.called_off"), called_off_at && moment(called_off_at)],
    [t("field.payment_timeout"), span(promotion.payment_timeout_ms)],
    [t("field.channels"), promotion.channels.map((name) => textIfKnown(`channel.${name}`) ?? name).join(", ")],
    [t("field.per_pin"), limit(limits.per_pin)],
    [t("field.per_order"), limit(limits.per_order)],
    [t("field.per_ip"), limit(limits.per_ip)],
    ...fairFacts(promotion),
    [t("counter.original"), count(promotion.original)],
    [t("counter.added"), count(promotion.added)],
    [t("counter.granted"), count(promotion.granted)],
    [t("counter.returned"), count(promotion.returned)],
    [t("field.promotion_price"), price && money(price.promotion_cents, price.currency)],
    [t("field.original_price"), price && hasTwoPrices(price) && money(price.original_cents, price.currency)],
    [t("terms.price_now"), price && money(promotion.current_price_cents ?? 0, price.currency)],
    [t("field.sku_ids"), promotion.sku_ids.join(", ")],
    [t("terms.rate"), rate ? rateText(rate) : t("terms.rate_of_the_cluster")],
    [t("terms.created"), moment(promotion.created_at)],
  ]);
}

/** The page is drawn again every second, and would fold the details each time. */
let showsDetails = false;

/**
 * What only engineers ask for.
 * @param {Promotion} promotion
 */
function technicalDetails({ attempts, kind, shard, version }) {
  /** @param {Event} event */
  const onclick = (event) => {
    event.preventDefault();
    showsDetails = !showsDetails;
    redraw();
  };
  return element(
    "details",
    { open: showsDetails },
    element("summary", { onclick }, t("terms.technical")),
    facts([
      [t("counter.attempts"), count(attempts)],
      [t("field.kind"), String(kind)],
      [t("terms.shard"), String(shard)],
      [t("word.version"), String(version)],
    ]),
  );
}
