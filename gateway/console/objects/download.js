// Downloads a selection: one object as it is, anything else as a ZIP file that the server streams.

import { downloadForm, downloadFrame, path } from "../lib/api.js";
import { baseName, counted } from "../lib/format.js";
import { AS_STORED, readHead, sign, versionQuery } from "../lib/s3.js";
import { tell, tellError } from "../lib/ui.js";

/** The server's limit. */
const NAME_LIMIT = 1000;
/** The file name endings of each Content-Encoding, the usual one first. */
const ENDINGS = new Map([["gzip", [".gz", ".tgz", ".svgz"]], ["br", [".br"]], ["zstd", [".zst"]]]);

/**
 * Saves an object's stored bytes, under a name that shows their Content-Encoding. A browser that decodes gzip may silently stop after the
 * first of several concatenated parts.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export async function downloadObject(bucket, key, version) {
  const head = await readHead(bucket, key, version);
  const endings = ENDINGS.get(head["content-encoding"]?.toLowerCase()) ?? [""];
  const added = endings.some((ending) => key.toLowerCase().endsWith(ending)) ? "" : endings[0];
  const name = encodeURIComponent(baseName(key) + added).replaceAll("'", "%27");
  const query = { ...versionQuery(version), ...AS_STORED, "response-content-disposition": `attachment; filename*=UTF-8''${name}` };
  downloadFrame(tellError, await sign({ bucket, key, query }));
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {import("./selection.js").Item[]} items
 */
export async function downloadItems(bucket, prefix, items) {
  if (items.length === 1 && !items[0].folder) return downloadObject(bucket, items[0].key);
  if (items.length > NAME_LIMIT) throw new Error(`Select at most ${counted(NAME_LIMIT, "item")}, or choose More, then "Download folder as ZIP".`);
  const names = items[0].key === prefix ? [] : items.map(({ key }) => key.slice(prefix.length));
  const slow = setTimeout(() => tell("Checking the objects. The download starts when that is done."), 1000);
  return downloadForm(path`/console/v1/archives/${bucket}`, { selection: JSON.stringify({ prefix, names }) }, tellError).finally(() => clearTimeout(slow));
}
