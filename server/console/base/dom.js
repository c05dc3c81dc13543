// Elements, and how what is shown anew takes the place of what is on the screen.
//
// Invariant: data becomes text and attributes, never HTML; and what somebody has in hand (focus,
// selected text, a half-typed word) survives a refresh.

const HANDLERS = ["onclick", "onsubmit", "oninput", "onchange", "onpointermove", "onpointerleave"];

/** @typedef {Record<string, unknown>} Attributes */

/**
 * An element. Attributes that are functions are event handlers; those that are null or false are
 * left out. `data-key` tells elements of one list apart.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export const element = (tag, attributes = {}, ...children) => filled(document.createElement(tag), attributes, children);

/**
 * An element of a drawing.
 * @type {(tag: keyof SVGElementTagNameMap, attributes: Attributes, ...children: Child[]) => Node}
 */
export const shape = (tag, attributes, ...children) =>
  filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/**
 * Makes `children` the content of `parent`, by as few changes as needed.
 * @type {(parent: Node, ...children: Child[]) => void}
 */
export const show = (parent, ...children) => settle(parent, element("div", {}, children));

/** Has the view drawn again, after something that it shows has changed within the page. */
export const redraw = () => dispatchEvent(new Event("redraw"));

/**
 * What the fields of a form hold. A number that is shown rounded keeps its exact value until it is edited.
 * @type {(form: EventTarget | null) => Values}
 */
export function valuesOf(form) {
  const inputs = /** @type {HTMLInputElement[]} */ ([.../** @type {HTMLFormElement} */ (form).elements]);
  return Object.fromEntries(inputs.filter(({ name }) => name).map((input) => [input.name, valueIn(input)]));
}

/** @param {HTMLInputElement} input */
function valueIn({ type, checked, value, defaultValue, dataset }) {
  if (type === "checkbox" && !checked) return "";
  return dataset.exact && value.trim() === defaultValue ? dataset.exact : value.trim();
}

/** Sets the fields of the search forms to what was drawn, which a refresh does not do while somebody types. */
export function resetSearch() {
  for (const field of document.querySelectorAll(/** @type {"input"} */ ("[role=search] :is(input, select)"))) {
    const drawn = field.getAttribute("value") ?? "";
    if (field.value.trim() !== drawn) field.value = drawn;
  }
}

/** @type {<Made extends Element>(made: Made, attributes: Attributes, children: Child) => Made} */
function filled(made, attributes, children) {
  made.append(...flattened(children));
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Reflect.set(made, name, value);
    else if ((value ?? false) !== false) made.setAttribute(name, value === true ? "" : String(value));
  }
  // What is chosen is no attribute.
  if (made instanceof HTMLSelectElement && "value" in attributes) made.value = String(attributes.value);
  return made;
}

/** @type {(child: Child) => (Node | string)[]} */
const flattened = (child) => (Array.isArray(child) ? child.flatMap(flattened) : child ? [child] : []);

/** @type {(parent: Node, wanted: Node) => void} */
function settle(parent, wanted) {
  const keyed = new Map();
  const kept = new Set([...wanted.childNodes].map(keyOf));
  for (const child of [...parent.childNodes]) {
    if (!keyOf(child)) continue;
    // First, so that those after it need not move: whatever moves loses its focus.
    if (kept.has(keyOf(child))) keyed.set(keyOf(child), child);
    else child.remove();
  }

  let at = parent.firstChild;
  for (const next of [...wanted.childNodes]) {
    const known = keyOf(next) ? keyed.get(keyOf(next)) : at;
    if (!known || known.nodeName !== next.nodeName || keyOf(known) !== keyOf(next)) {
      parent.insertBefore(next, at);
      continue;
    }
    if (at && known === at) at = at.nextSibling;
    else parent.insertBefore(known, at);
    if (next instanceof Element) become(known, next);
    else if (known.nodeValue !== next.nodeValue) known.nodeValue = next.nodeValue;
  }

  while (at) {
    const left = at;
    at = at.nextSibling;
    left.remove();
  }
}

/** @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute("data-key") : null);

/** @type {(known: Element, next: Element) => void} */
function become(known, next) {
  const value = next.getAttribute("value");
  const isNewValue = known.getAttribute("value") !== value;
  const isToggled = known.hasAttribute("checked") !== next.hasAttribute("checked");
  for (const { name } of [...known.attributes]) if (!next.hasAttribute(name)) known.removeAttribute(name);
  for (const { name, value } of next.attributes) {
    if (known.getAttribute(name) !== value) known.setAttribute(name, value);
  }
  for (const name of HANDLERS) Reflect.set(known, name, Reflect.get(next, name));
  settle(known, next);
  if (isToggled && known instanceof HTMLInputElement) known.checked = next.hasAttribute("checked");
  if (isNewValue && "value" in known && known !== document.activeElement) known.value = value ?? "";
}
