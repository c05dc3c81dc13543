// Where one is: the view and what it shows, in the part of the address after `#`, so that Back and
// bookmarks work.
//
// Invariant: no address has a buyer's account, because nothing can remove it from the browser's
// history. The address has a random alias, whose account the tab keeps until it is told to forget it.

/** Where the tab keeps the accounts, by alias. */
const ACCOUNTS = "qiang.accounts";

/** @returns {Map<string, string>} */
const accounts = () => new Map(JSON.parse(sessionStorage.getItem(ACCOUNTS) ?? "[]"));

/** @param {Iterable<[string, string]>} all */
const keepAccounts = (all) => sessionStorage.setItem(ACCOUNTS, JSON.stringify([...all]));

/** @param {string} pin */
function aliasOf(pin) {
  const all = accounts();
  const [known] = [...all].find(([, account]) => account === pin) ?? [];
  if (known) return known;

  const alias = Math.random().toString(36).slice(2);
  keepAccounts(all.set(alias, pin));
  return alias;
}

/** @param {string} pin */
export const forgetAccount = (pin) => keepAccounts([...accounts()].filter(([, account]) => account !== pin));

export const forgetAccounts = () => sessionStorage.removeItem(ACCOUNTS);

/**
 * An alias that this tab does not know stays in `buyer`, so that the view cannot be mistaken for one without a filter.
 * @type {(hash: string) => Place}
 */
export function placeOf(hash) {
  const [view, query] = hash.slice(1).split("?");
  const { buyer, ...shown } = Object.fromEntries(new URLSearchParams(query));
  const pin = shown.pin ?? accounts().get(buyer);
  return pin ? { ...shown, pin, view } : { ...shown, buyer, view };
}

/** @type {(view: string, shown?: Query) => string} */
export function linkTo(view, { pin, buyer, ...shown } = {}) {
  const query = parameters({ ...shown, buyer: pin ? aliasOf(String(pin)) : buyer });
  return query ? `#${view}?${query}` : `#${view}`;
}

/** A link from another site may name an account. */
export function hideAccountInAddress() {
  const { view, ...shown } = placeOf(location.hash);
  if (shown.pin) history.replaceState(null, "", linkTo(view, shown));
}

/**
 * What a place shows, without the page of its list. It is no link, so it gives no erased account a new alias.
 * @param {Place} place
 */
export const withoutPaging = ({ after, skip, ...shown }) => parameters(shown);

/** @param {Query} query */
export const parameters = (query) =>
  Object.entries(query)
    .flatMap(([name, value]) => [value].flat().flatMap((one) => (one ? `${name}=${encodeURIComponent(one)}` : [])))
    .join("&");
