// A page on which root is signed in, and the actions of its user. PROFILE selects the device:
//
//   desktop    1280 pixels wide, light, with the mouse
//   phone      360 pixels wide, dark, with the keyboard: every control is reached with Tab

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { address, isAccessible, open, picture, root, signIn, step } from "./browser.js";

export const isPhone = process.env.PROFILE === "phone";
// A zone other than UTC reveals times that are not converted.
export const page = await open({ timezoneId: "Asia/Kolkata", ...(isPhone && { colorScheme: "dark", viewport: { width: 360, height: 740 } }) });
await signIn(page, root);

export const dialog = page.getByRole("dialog");
export const test = (name, work) => step(page, name, work);
export const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
export const region = (name) => page.getByRole("region", { name });
export const sees = (text, scope = page) => scope.getByText(text).first().waitFor();
/** The value of a `datetime-local` input in the page's time zone. */
export const localTime = (ms) => new Date(ms + 5.5 * 3600_000).toISOString().slice(0, 23).replace(/(:00)?\.000$|0+$/, "");

/** Opens a page in its initial state. */
export async function visit(route) {
  await page.evaluate(async () => {
    location.hash = "#/connect";
    while (document.querySelector("h1")?.textContent !== "Connect") await new Promise((resolve) => setTimeout(resolve, 10));
    for (const close of document.querySelectorAll(".notice button, .uploads header .quiet")) close.click();
  });
  await page.goto(`${address}/#/${route}`);
}

async function tabTo(target) {
  await target.and(page.locator(":not(:disabled)")).waitFor();
  for (let presses = 0; presses < 100; presses += 1) {
    const key = await target.evaluate((element) => {
      if (element === document.activeElement) return "";
      return document.activeElement.compareDocumentPosition(element) & Node.DOCUMENT_POSITION_FOLLOWING ? "Tab" : "Shift+Tab";
    });
    if (!key) return;
    await page.keyboard.press(key);
  }
  assert.fail(`${target} cannot be reached with the keyboard`);
}

/** Activates a link, button or checkbox. A string is the name of a button. */
export async function press(target, scope = page) {
  if (typeof target === "string") return press(button(target, scope));
  if (!isPhone) return target.click();
  await tabTo(target);
  await page.keyboard.press((await target.getAttribute("href")) ? "Enter" : "Space");
}

export async function openTab(name) {
  const tab = page.getByRole("tab", { name });
  if (!isPhone) return tab.click();
  await tabTo(page.getByRole("tab", { selected: true }));
  for (let presses = 0; presses < 10 && (await tab.getAttribute("aria-selected")) !== "true"; presses += 1) {
    await page.keyboard.press("ArrowRight");
    await page.locator("[aria-selected=true]:focus").waitFor();
  }
}

/** Sets fields by the start of their labels: a string is entered, an array chooses an option, and a boolean sets a checkbox. */
export async function fill(fields, scope = dialog) {
  for (const [label, value] of Object.entries(fields)) {
    const field = scope.getByLabel(new RegExp(`^${label}`)).and(page.locator("input, select, textarea"));
    if (isPhone) await tabTo(field);
    if (typeof value === "string") await field.fill(value);
    else if (Array.isArray(value)) await field.selectOption(value);
    else if ((await field.isChecked()) !== value) await press(field);
  }
}

/** Fills in the open dialog, submits it, and waits until it closes. */
export async function submit(action, fields = {}) {
  await fill(fields);
  await press(action, dialog);
  await dialog.waitFor({ state: "detached" });
  await keepsFocus();
}

export const keepsFocus = () => page.waitForFunction(() => document.activeElement !== document.body);

export async function select(...names) {
  for (const name of names) await press(page.getByLabel(`Select ${name}`, { exact: true }));
}

/** @returns the path of the file that `work` downloads */
export async function downloaded(work) {
  const [download] = await Promise.all([page.waitForEvent("download"), work()]);
  return download.path();
}

/** Repeats `check` until it no longer throws. */
export async function eventually(check, limitMs = 30_000) {
  for (const deadline = Date.now() + limitMs; ; await sleep(50)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

export const listedNames = () => page.locator(".line .name").allTextContents();
export const lists = (...names) => eventually(async () => assert.deepEqual(await listedNames(), names));

/** Checks that the screen is accessible and does not scroll sideways, and takes a screenshot. */
export async function checkScreen(name) {
  await picture(page, `${name}-${process.env.PROFILE}`);
  const overflowing = await page.locator("html, dialog, .panel").evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.localName));
  assert.deepEqual(overflowing, [], `${name} is too wide`);
  assert.equal(await page.locator("main > :first-child h1").count(), 1, `${name} does not start with its heading`);
  await isAccessible(page, name);
}
