// Where one is: the view and what it shows, in the part of the address after `#`, so that Back and
// bookmarks work.

/** @type {(hash: string) => Place} */
export function placeOf(hash) {
  const [view, query] = hash.slice(1).split("?");
  return { ...Object.fromEntries(new URLSearchParams(query)), view };
}

/** @type {(view: string, shown?: Query) => string} */
export function linkTo(view, shown = {}) {
  const query = parameters(shown);
  return query ? `#${view}?${query}` : `#${view}`;
}

/**
 * The address of a place, without the page of its list.
 * @param {Place} place
 */
export const withoutPaging = ({ view, after, skip, ...shown }) => linkTo(view, shown);

/** @param {Query} query */
export const parameters = (query) =>
  Object.entries(query)
    .flatMap(([name, value]) => [value].flat().flatMap((one) => (one ? `${name}=${encodeURIComponent(one)}` : [])))
    .join("&");
