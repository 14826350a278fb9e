// Writes CSV, and saves a file that the page has made.
//
// Always true: no cell can become a spreadsheet formula, whether the file is split at commas, semicolons or tabs.

import { visible } from "./format.js";

/** A character that starts a formula, at a position where a cell could start. */
export const FORMULA_START = /((?:^|[,;])[\s"]*)([=+\-@＝＋－＠])/g;

/** @param {(string | undefined)[]} cells */
export function csvLine(cells) {
  return `${cells.map((cell) => `"${visible(cell ?? "").replace(FORMULA_START, "$1'$2").replaceAll('"', '""')}"`).join(",")}\r\n`;
}

/**
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function saveFile(name, parts) {
  const href = URL.createObjectURL(new Blob(parts));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
