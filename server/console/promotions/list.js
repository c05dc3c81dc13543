// All promotions, live: found by state and by what their id, title or SKUs contain.

import { may } from "../base/access.js";
import { element, valuesOf } from "../base/dom.js";
import { count } from "../base/format.js";
import { linkTo } from "../base/place.js";
import { MINUTE_MS, now } from "../base/time.js";
import { downloadButton } from "../parts/download.js";
import {
  badge,
  button,
  choice,
  heading,
  link,
  momentAndHowFar,
  numbers,
  pages,
  paragraph,
  ROWS,
  searchField,
  stateChoice,
  table,
} from "../parts/parts.js";
import { sentences, t } from "../texts/language.js";
import { bulkActions, chosenOf, selectable } from "./bulk.js";
import { named, prices, stockCell } from "./cells.js";
import { byStart, findPromotions, isOpen, pageOf, startOf } from "./find.js";
import { createPromotion } from "./form.js";
import { byActivity, readPace } from "./pace.js";
import { loadMembers } from "./pools.js";
import { loadExchanged, revenueCells } from "./revenue.js";
import { stateOf } from "./standing.js";

const STATES = ["scheduled", "active", "sold_out", "stopped", "ended", "deleted"];

export const needs = "read_promotions";

export const title = () => t("promotions.title");

/**
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function load(place, signal) {
  const { rows, matches = rows, next, readings } = await (FINDERS[place.sort ?? ""] ?? findSorted)(place, signal);
  const [members] = await Promise.all([loadMembers(chosenOf(matches), signal), loadExchanged(rows, signal)]);
  return { promotions: rows, matches, members, next, readings, asked: place };
}

/** @type {(place: Place) => (promotion: Promotion) => boolean} */
const matching = (place) => (promotion) => promotion.state !== "deleted" || place.state === "deleted";

/**
 * @typedef {object} Found
 * @property {Promotion[]} rows
 * @property {Promotion[]} [matches] If they were read, it also has the open promotions of all other pages.
 * @property {Maybe<string | number>} next
 * @property {ReturnType<typeof readPace>} readings
 */

/** @type {Partial<Record<string, typeof findPage>>} */
const FINDERS = { "": findCurrentFirst, id: findPage };

/**
 * The running sales and then the coming ones, each by their start. The ended ones follow in the
 * order of their IDs, and are read only as far as the page needs them.
 * @type {(place: Place, signal: AbortSignal) => Promise<Found>}
 */
async function findCurrentFirst(place, signal) {
  const { state, search, after } = place;
  if (state && !isOpen({ state })) return findPage(place, signal);
  // The browser knows the node's time only roughly.
  const from = new Date(now() - MINUTE_MS).toJSON();
  const found = (await findPromotions({ state, search, from }, isOpen, signal)).sort(byStart);
  const enough = (Number(after) || 0) + ROWS + 1 - found.length;
  if (!state && enough > 0) {
    // A sale may have ended between the two requests.
    const listed = new Set(found.map(({ promotion_id }) => promotion_id));
    const ended = { state: "ended", search, enough };
    found.push(...(await findPromotions(ended, ({ promotion_id }) => !listed.has(promotion_id), signal)));
  }
  const page = pageOf(found, after);
  return { ...page, matches: found, readings: readPace(page.rows) };
}

/** @type {(place: Place, signal: AbortSignal) => Promise<Found>} */
async function findSorted(place, signal) {
  const found = await findPromotions({ state: place.state, search: place.search }, matching(place), signal);
  const readings = readPace(found);
  found.sort(place.sort === "activity" ? byActivity : byStart);
  return { ...pageOf(place.sort === "latest" ? found.reverse() : found, place.after), matches: found, readings };
}

/**
 * In the order of ids a page is found without reading all.
 * @type {(place: Place, signal: AbortSignal) => Promise<Found>}
 */
async function findPage(place, signal) {
  const { state, search, after } = place;
  const found = await findPromotions({ state, search, after, enough: ROWS + 1 }, matching(place), signal);
  const rows = found.slice(0, ROWS);
  return { rows, next: found[ROWS] && found[ROWS - 1].promotion_id, readings: readPace(rows) };
}

/** @type {(loaded: Loaded<typeof load>, place: Place) => Child} */
export function show({ promotions, matches, members, next, readings, asked }, place) {
  const figures = [
    t("counter.remaining"),
    t("counter.held"),
    t("counter.confirmed"),
    t("counter.revenue"),
    t("counter.pace"),
    t("field.promotion_price"),
  ];
  const columns = [t("word.promotion"), t("word.state"), ...figures.map(numbers), t("terms.starts")];

  const rows = promotions.map((promotion) => ({
    key: promotion.promotion_id,
    cells: [
      may("change_promotions") ? selectable(promotion, named(promotion)) : named(promotion),
      badge(stateOf(promotion)),
      stockCell(promotion),
      count(promotion.held),
      ...revenueCells(promotion),
      count(readings.get(promotion.promotion_id)?.pace),
      prices(promotion),
      momentAndHowFar(startOf(promotion)),
    ],
  }));

  const none =
    place.state || place.search || place.after
      ? t("promotions.no_match")
      : sentences(t("promotions.none"), may("change_promotions") && t("promotions.create_one"));
  return [
    heading(
      title(),
      downloadButton("promotions", { state: place.state, search: place.search, omit_deleted: !place.state }),
      may("change_promotions") && [
        link(t("sheet.title"), "sheet", {}, "button"),
        button(t("create.button"), () => createPromotion(), "main"),
      ],
    ),
    filters(place, asked !== place),
    rows.length > 0 && may("change_promotions") && bulkActions(promotions, matches, members),
    rows.length ? table(title(), columns, rows) : paragraph("empty", none),
    pages(place, next),
  ];
}

/** @type {(place: Place, isSearching: boolean) => Node} */
function filters({ state, search, sort }, isSearching) {
  /** @param {Event} event */
  const refine = (event) => {
    event.preventDefault();
    location.replace(linkTo("promotions", valuesOf(event.currentTarget)));
  };

  const orders = {
    "": t("sort.current"),
    id: t("sort.id"),
    activity: t("sort.activity"),
    earliest: t("sort.earliest"),
    latest: t("sort.latest"),
  };
  return element(
    "form",
    { class: "filters", role: "search", oninput: refine, onsubmit: refine },
    searchField("search", t("promotions.search"), search),
    stateChoice(STATES, state, t("promotions.not_deleted")),
    choice("sort", t("sort.label"), orders, sort),
    isSearching && paragraph("note", t("promotions.searching")),
  );
}
