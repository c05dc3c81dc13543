// The default theme, with diagrams. Only pages that have a diagram load Mermaid.

import { onContentUpdated, type Theme, withBase } from "vitepress";
import DefaultTheme from "vitepress/theme-without-fonts";
import "./diagrams.css";

declare const mermaid: { run(options: { querySelector: string }): Promise<void> };

const DIAGRAMS = "main .mermaid";

let loaded: Promise<unknown> | undefined;

async function drawDiagrams(): Promise<void> {
  if (!document.querySelector(DIAGRAMS)) return;
  loaded ??= new Promise((onload, onerror) => {
    document.head.append(
      Object.assign(document.createElement("script"), { src: withBase("/mermaid.js"), onload, onerror }),
    );
  });
  await loaded;
  await mermaid.run({ querySelector: DIAGRAMS });
}

export default { extends: DefaultTheme, setup: () => onContentUpdated(drawDiagrams) } satisfies Theme;
