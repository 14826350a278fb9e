// The dialogs for copying, moving and renaming: the destination, the progress and the conflicts.
//
// Elsewhere: the requests and their guarantees (`copy`).

import { html, useLayoutEffect, useState } from "../vendor/htm-preact.js";
import { Confirm, Dialog, Form } from "../lib/dialogs.js";
import { TextField } from "../lib/fields.js";
import { baseName, counted, number, parentFolder, visible } from "../lib/format.js";
import { tell, tellError, useUnloadWarning, useUnmountSignal } from "../lib/ui.js";
import { checkPlan, destinationKey, findMerge, runPlan } from "./copy.js";
import { LockWarning } from "./lock.js";
import { FolderPicker, splitLocation } from "./picker.js";
import { describeItems } from "./selection.js";

/** @typedef {import("./copy.js").Plan} Plan */

const SHOWN = 100;
const WORDS = { copy: ["Copy", "Copied"], move: ["Move", "Moved"], rename: ["Rename", "Renamed"] };

/** @param {{ label: string, lines: string[], total?: number }} props */
function Report({ label, lines, total = lines.length }) {
  return html`<ul class="report" tabindex="0" aria-label=${label}>
    ${lines.slice(0, SHOWN).map((line) => html`<li key=${line}>${visible(line)}</li>`)}
    ${total > SHOWN && html`<li class="soft">and ${number(total - SHOWN)} more</li>`}
  </ul>`;
}

/** @param {{ title: string, verb: string, plan: Plan, close: () => void, done: () => void }} props */
function Progress({ title, verb, plan, close, done }) {
  const [outcome] = useState(/** @type {import("./copy.js").Outcome} */ ({ done: 0, conflicts: [], conflictCount: 0, failures: [] }));
  const [control, setControl] = useState(/** @type {AbortController | undefined} */ (undefined));
  const [isStopped, setStopped] = useState(false);
  const [, redraw] = useState(0);
  const closed = useUnmountSignal();
  useUnloadWarning(Boolean(control));
  const { conflicts, failures } = outcome;
  const summarize = () => `${verb} ${counted(outcome.done, "object")}.`;
  const run = async (/** @type {Plan} */ step) => {
    const own = new AbortController();
    const timer = setInterval(() => redraw(outcome.done), 250);
    setControl(own);
    await runPlan(step, outcome, AbortSignal.any([own.signal, closed])).catch((error) => {
      failures.unshift(error.message);
      setStopped(true);
    });
    clearInterval(timer);
    setControl(undefined);
    done();
    if (failures.length + conflicts.length === 0) {
      tell(summarize());
      if (!closed.aborted) close();
    } else if (closed.aborted) tellError(`${summarize()} ${failures[0] ?? "Objects that already exist at the destination were skipped."}`);
  };
  useLayoutEffect(() => void run(plan), []);
  const replace = () => {
    const items = conflicts.splice(0).map((key) => ({ key, folder: false }));
    // If there were too many conflicts to keep, repeat the whole plan.
    const isComplete = items.length === outcome.conflictCount;
    if (!isComplete && !plan.move) outcome.done = 0;
    outcome.conflictCount = 0;
    run({ ...plan, items: isComplete ? items : plan.items, replace: true });
  };
  // Repeating a stopped plan would replace objects that the user was not asked about.
  const mayReplace = conflicts.length === outcome.conflictCount || !isStopped;
  const asks = !control && conflicts.length > 0;
  return html`<${Dialog} title=${title} close=${close} keep=${Boolean(control)}>
    <p role="status">${summarize()}${control && " Keep this dialog open to continue."}</p>
    ${!control && failures.length > 0 && html`<p class="refused" role="alert">Some objects were not ${verb.toLowerCase()}:</p><${Report} label="Failures" lines=${failures} />`}
    ${asks &&
    html`<p role="alert">${counted(outcome.conflictCount, "object already exists", "objects already exist")} at the destination. Without versioning, a replaced object cannot be restored.</p>
      <${Report} label="Existing objects" total=${outcome.conflictCount} lines=${conflicts.map((key) => `${plan.toBucket}/${destinationKey(plan, key)}`)} />`}
    <footer>
      <button class="button" autofocus onClick=${control ? () => control.abort() : close}>${control ? "Stop" : asks ? "Skip" : "Done"}</button>
      ${asks && mayReplace && html`<button class="button danger" onClick=${replace}>Replace</button>`}
    </footer>
  <//>`;
}

/** @param {{ kind: keyof typeof WORDS, bucket: string, prefix: string, items: import("./selection.js").Item[], close: () => void, done: () => void }} props */
export function Transfer({ kind, bucket, prefix, items, close, done }) {
  const [plan, setPlan] = useState(/** @type {Plan | undefined} */ (undefined));
  const [merge, setMerge] = useState(/** @type {{ plan: Plan, into: string } | undefined} */ (undefined));
  const [action, verb] = WORDS[kind];
  const title = `${action} ${describeItems(bucket, prefix, items)}`;
  const [{ key, folder }] = items;
  const renaming = (/** @type {string} */ name) => {
    if (name.includes("/")) throw new Error('A name cannot contain "/". To change the folder, use Move.');
    return { from: key, toBucket: bucket, to: `${parentFolder(key)}${name}${folder ? "/" : ""}` };
  };
  const relocation = (/** @type {string} */ destination) => {
    const [toBucket, to] = splitLocation(destination.endsWith("/") ? destination : `${destination}/`);
    if (!/^([\w.@+-]+:)?[a-z0-9][a-z0-9.-]+$/.test(toBucket)) throw new Error("The destination must start with the name of a bucket.");
    return { from: prefix, toBucket, to };
  };
  /** @type {import("../lib/dialogs.js").Submit} */
  const send = async ({ name, destination }) => {
    const next = { bucket, items, move: kind !== "copy", ...(kind === "rename" ? renaming(name) : relocation(destination)) };
    checkPlan(next);
    // The contents of the whole folder go into the folder that the user has just chosen.
    const into = key !== prefix && (await findMerge(next));
    if (into) setMerge({ plan: next, into });
    else setPlan(next);
  };
  if (plan) return html`<${Progress} title=${title} verb=${verb} plan=${plan} close=${close} done=${done} />`;
  return html`<${Form} title=${title} action=${action} close=${close} send=${send}>
    ${kind === "rename" ? html`<${TextField} label="New name" name="name" value=${baseName(key)} required autofocus />` : html`<${FolderPicker} start=${`${bucket}/${prefix}`} />`}
    ${kind !== "copy" && html`<${LockWarning} bucket=${bucket} items=${items}>A locked version stays stored under its old name, and counts toward quotas.<//>`}
    <p class="soft">Metadata and tags are kept. So is encryption, unless the destination is another bucket with its own default. Older versions, ACLs, TTLs, retention and legal holds are not carried over.</p>
  <//>
  ${merge &&
  html`<${Confirm} title="Merge with the existing folder?" action="Merge" close=${() => setMerge(undefined)} work=${async () => setPlan(merge.plan)}>
    <p>The folder <b class="plain">${visible(merge.into)}</b> already exists. After merging, its objects and the new ones are in one folder. You are asked before an object is replaced.</p>
  <//>`}`;
}
