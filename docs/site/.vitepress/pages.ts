// The pages' addresses, and the navigation. The manual's index is the only list of pages.

import { readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import type { DefaultTheme } from "vitepress";

export const ROOT: string = fileURLToPath(new URL("../../..", import.meta.url));
export const INDEX = "docs/README.md";
/** The path under which a web server offers the site. */
export const BASE: string = process.env.SITE_BASE ?? "/";

/** The address of a Markdown file, given its path in the repository. */
export function address(page: string): string {
  return page === INDEX ? "/index.md" : `/${page}`;
}

/** Pages for contributors are on the site, but not in its navigation or its search. */
export function isInternal(page: string): boolean {
  return /^(docs\/internals\/|loadtest\/|tests\/|clients\/README|ARCHITECTURE|CONTRIBUTING)/.test(page);
}

/** One group for each section of the index, with the pages that its list names. */
export function sidebar(): DefaultTheme.SidebarItem[] {
  const [, ...sections] = read(INDEX).split(/^## /m);
  const groups = sections.map((section) => ({
    text: section.slice(0, section.indexOf("\n")),
    collapsed: true,
    items: [...section.matchAll(/\]\(([^)#]+\.md)\)/g)]
      .map(([, link]) => join(dirname(INDEX), link))
      .filter((page) => !isInternal(page))
      .map((page) => ({ text: title(page), link: address(page) })),
  }));
  return groups.filter((group) => group.items.length > 0);
}

function title(page: string): string {
  const heading = /^# (.*)/m.exec(read(page));
  if (!heading) throw new Error(`${page} has no title; start it with a line "# Title"`);
  return heading[1].replaceAll("`", "");
}

function read(page: string): string {
  return readFileSync(join(ROOT, page), "utf8");
}
