// One search index for English and Chinese. VitePress sends these functions to the browser as text, so each must be
// self-contained.

import type { DefaultTheme } from "vitepress";
import { isInternal } from "./pages";

/**
 * Chinese has no spaces, so each pair of characters is a term. A name such as `per_pin` also counts as its words, and
 * one such as "Node.js" also counts without its dot.
 */
function tokenize(text: string): string[] {
  const pairs = [...text.matchAll(/(?=(\p{sc=Han}{2}|(?<!\p{sc=Han})\p{sc=Han}))/gu)].map((match) => match[1]);
  const undotted = (text.match(/[a-z]+\.js\b/gi) ?? []).map((name) => name.replace(".", ""));
  return [...pairs, ...undotted, ...(text.match(/[a-z\d]+/gi) ?? []), ...(text.match(/[a-z\d]+(_[a-z\d]+)+/gi) ?? [])];
}

/**
 * Every term of a query must match, so the words that only make it a question are dropped. Most Chinese words have two
 * characters. The pairs overlap only at the end of an odd run, so that the order of the words does not matter.
 */
function tokenizeQuery(query: string): string[] {
  const question = /\b(how|what|do|does|can|i|is|to|an?|the|my)\b|如何|怎么办?|怎样|什么是/gi;
  const text = query.replace(question, " ").trim() || query;
  const pairs = (text.match(/\p{sc=Han}+/gu) ?? []).flatMap((run) => [
    ...(run.match(/..(?=.)/gu) ?? []),
    run.slice(-2),
  ]);
  return [...pairs, ...(text.match(/[a-z\d]+/gi) ?? []), ...(text.match(/[a-z\d]+(_[a-z\d]+)+/gi) ?? [])];
}

/** Removes common English endings, so that "refunds" finds "refunded". "Center" finds "centre". */
function processTerm(term: string): string {
  const word = term.toLowerCase().replace(/^center/, "centre");
  return word.replace(/(?<=^[a-z]{4,})(ies|ied|ings?|ed|es?|y)$|(?<=^[a-z]{3,})(?<!s)s$/, "");
}

/** The changelog comes after the manual. */
function boostDocument(address: string): number {
  return address.includes("/CHANGELOG") ? 0.3 : 1;
}

export const search: DefaultTheme.LocalSearchOptions = {
  detailedView: true,
  // This function runs only during the build.
  _render: (source, env, markdown) => (isInternal(env.relativePath) ? "" : markdown.render(source, env)),
  miniSearch: {
    options: { tokenize, processTerm },
    searchOptions: {
      tokenize: tokenizeQuery,
      combineWith: "AND",
      // In a short word, one different letter makes another word.
      fuzzy: (term) => (term.length > 6 ? 1 : false),
      weights: { fuzzy: 0.1, prefix: 0.2 },
      boostDocument,
    },
  },
};
