// What all views are made of: headings, tables, lists of facts, buttons.

import { element } from "../base/dom.js";
import { linkTo } from "../base/place.js";
import { howFar, time } from "../base/time.js";
import { t, textIfKnown } from "../texts/language.js";

/**
 * The top of a view, with what can be done there.
 * @type {(title: Child, ...actions: Child[]) => Node}
 */
export const heading = (title, ...actions) => headed(element("h1", { tabindex: "-1" }, title), actions);

/** @type {typeof heading} */
export const subheading = (title, ...actions) => headed(element("h2", {}, title), actions);

/** @type {typeof heading} */
const headed = (title, actions) =>
  element("div", { class: "heading" }, title, element("div", { class: "actions" }, actions));

/** @type {(kind: string | null, ...text: Child[]) => Node} */
export const paragraph = (kind, ...text) => element("p", { class: kind }, text);

/** @param {Child[]} text */
export const small = (...text) => element("small", {}, text);

/** @param {Child[]} text */
export const strong = (...text) => element("strong", {}, text);

/** @param {string} text */
export const command = (text) => element("code", { class: "command" }, text);

/**
 * A text of the console or of a node, whose commands are between backticks.
 * @param {string} text
 */
export const withCommands = (text) => text.split("`").map((part, at) => (at % 2 ? command(part) : part));

/** @type {(items: Child[], kind?: string) => Node} */
export const list = (items, kind) =>
  element(
    "ul",
    { class: kind },
    items.map((item) => item && element("li", {}, item)),
  );

/** @type {(label: string, onclick: () => unknown, kind?: string) => HTMLButtonElement} */
export const button = (label, onclick, kind) => element("button", { type: "button", class: kind, onclick }, label);

/** @type {(label: string, view: string, shown?: Query, kind?: string) => Node} */
export const link = (label, view, shown, kind) => element("a", { href: linkTo(view, shown), class: kind }, label);

/** Whether the page was opened on a screen so narrow that each row of a table is a card. */
export const IS_PHONE = matchMedia("(max-width: 60rem)").matches;

/** The rows of one page of a list. A card is several times as high as a row. */
export const ROWS = IS_PHONE ? 20 : 100;

/**
 * The ways to the first page of a list, and to the one that begins `nextSkip` rows after `next`.
 * @type {(place: Place, next: Maybe<string | number>, nextSkip?: number) => Child}
 */
export const pages = ({ view, after, skip, ...shown }, next, nextSkip) =>
  Boolean(after || skip || next || nextSkip) &&
  paragraph(
    "pages",
    (after || skip) && pageLink(t("page.first"), linkTo(view, shown)),
    Boolean(next || nextSkip) && pageLink(t("page.next"), linkTo(view, { ...shown, after: next, skip: nextSkip })),
  );

/** @type {(label: string, href: string) => Node} */
const pageLink = (label, href) => element("a", { href, onclick: scrollToHeading }, label);

/**
 * Another page of a list is read from the list's heading.
 * @param {{ currentTarget: Element }} event
 */
function scrollToHeading({ currentTarget: link }) {
  /** @param {Element} heading */
  const isAbove = (heading) => heading.compareDocumentPosition(link) & Node.DOCUMENT_POSITION_FOLLOWING;
  [...document.querySelectorAll(".heading")].findLast(isAbove)?.scrollIntoView();
}

/**
 * A field whose label is inside of it.
 * @type {(name: string, label: string, value?: string) => Node}
 */
export const searchField = (name, label, value = "") =>
  element("input", { name, value, placeholder: label, "aria-label": label, autocomplete: "off" });

/** @type {(name: string, label: string, options: Values, value?: unknown) => HTMLSelectElement} */
export const choice = (name, label, options, value = "") =>
  element(
    "select",
    { name, value, "aria-label": label },
    Object.entries(options).map(([value, text]) => element("option", { value }, text)),
  );

/** @type {(states: string[], chosen?: string, all?: string) => Node} */
export function stateChoice(states, chosen, all = t("word.all_states")) {
  const options = Object.fromEntries(states.map((state) => [state, stateName(state)]));
  return choice("state", t("word.state"), { "": all, ...options }, chosen);
}

/** @param {string} state */
export const stateName = (state) => textIfKnown(`state.${state}`) ?? state;

/**
 * The state of anything, in a colour of its own.
 * @param {string} state
 */
export const badge = (state) => element("span", { class: `badge ${state}` }, stateName(state));

/** @param {Maybe<string>} at */
export const moment = (at) => element("time", { datetime: at, title: at }, time(at));

/** @param {string} at */
export const momentAndHowFar = (at) => [moment(at), " ", small(howFar(at))];

/**
 * The name of a column that has numbers.
 * @param {string} name
 */
export const numbers = (name) => ({ name, kind: "number" });

/**
 * A table. The first cell of a row names it. On a phone each row becomes a card; the roles are said
 * because a table that is laid out otherwise loses them.
 * @param {string} caption
 * @param {(string | { name: string, kind: string })[]} columns
 * @param {{ key?: string | number, cells: Child[] }[]} rows
 */
export function table(caption, columns, rows) {
  const all = columns.map((column) => (typeof column === "string" ? { name: column, kind: null } : column));
  const header = all.map(({ name, kind }) => element("th", { scope: "col", role: "columnheader", class: kind }, name));
  /** @type {(content: Child, at: number) => Node} */
  const cell = (content, at) =>
    element("td", { role: "cell", class: all[at].kind, "data-column": all[at].name }, content);
  const body = rows.map(({ key, cells }) => element("tr", { role: "row", "data-key": key }, cells.map(cell)));
  return element(
    "table",
    { role: "table" },
    element("caption", {}, caption),
    element("thead", { role: "rowgroup" }, element("tr", { role: "row" }, header)),
    element("tbody", { role: "rowgroup" }, body),
  );
}

/**
 * Names and what they stand for; a name without anything is left out.
 * @param {[string, Child][]} known
 */
export const facts = (known) =>
  element(
    "dl",
    {},
    known.map(([name, value]) => value && element("div", {}, element("dt", {}, name), element("dd", {}, value))),
  );

/**
 * Figures that are read from afar.
 * @param {[name: string, value: Child, note?: Child][]} figures
 */
export const tiles = (figures) =>
  element(
    "dl",
    { class: "tiles" },
    figures.map(([name, value, note]) =>
      element("div", {}, element("dt", {}, name), element("dd", {}, value), note && element("dd", {}, small(note))),
    ),
  );
