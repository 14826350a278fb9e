// Runs the steps of a test in Chromium, or in Firefox if FIREFOX is its path. The first step that fails ends the run, with a screenshot if SCREENSHOTS is set.
//
// Elsewhere: the servers (`server`), and input by mouse or keyboard (`user`).

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";
import { rootClient, startServer } from "./server.js";

// Without retries, an offline replication site is reported immediately.
export const server = await startServer("data", [], { MINIKV_OUTBOUND_ATTEMPTS: "1" });
export const { address } = server;
export const api = await rootClient(server);
export const { root } = api;
// In Firefox, a screenshot adds a style element, which violates the Content Security Policy.
const pictures = !process.env.FIREFOX && process.env.SCREENSHOTS;
if (pictures) mkdirSync(pictures, { recursive: true });
const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** Neither browser can resolve a name other than localhost. */
async function launch() {
  if (process.env.FIREFOX) {
    // Playwright 1.65 and later need emulation.setMediaFeaturesOverride, which Firefox ESR 153 lacks.
    const { firefox } = await import("playwright-for-firefox-esr");
    // This channel drives an unmodified Firefox through WebDriver BiDi.
    return firefox.launch({ channel: "moz-firefox", executablePath: process.env.FIREFOX, firefoxUserPrefs: { "network.dns.disabled": true, "ui.prefersReducedMotion": 1 } });
  }
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? execFileSync("which", ["chromium"], { encoding: "utf8" }).trim(),
    args: ["--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1"],
  });
}

const browser = await launch();

let passed = 0;
const began = Date.now();

/** @returns a page on which any script error or Content Security Policy violation fails the test */
export async function open(options = {}) {
  // Reduced motion disables fade-ins: partly transparent text would fail the contrast check.
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, acceptDownloads: true, reducedMotion: "reduce", ...options });
  const page = await context.newPage();
  page.setDefaultTimeout(30_000);
  page.faults = [];
  page.on("pageerror", (error) => page.faults.push(error.message));
  page.on("console", (message) => {
    if (/Content Security Policy|Trusted/.test(message.text())) page.faults.push(message.text());
  });
  return page;
}

export async function signIn(page, key, origin = address) {
  await page.goto(`${origin}/#/buckets`);
  await page.getByLabel("Access key").fill(key.access_key);
  await page.getByLabel("Secret key").fill(key.secret_key);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("heading", { name: "Buckets", level: 1 }).waitFor();
}

export async function step(page, promise, work) {
  const start = Date.now();
  try {
    await work();
    assert.deepEqual(page.faults, []);
  } catch (error) {
    if (pictures) await page.screenshot({ path: `${pictures}/failed.png` });
    console.error(`FAILED  ${promise}\n${error.stack}\n${page.faults.join("\n")}`);
    await browser.close();
    process.exit(1);
  }
  passed += 1;
  console.log(`ok  ${promise} (${Date.now() - start} ms)`);
}

/** Asserts that axe finds no WCAG level A or AA violations. */
export async function isAccessible(page, name) {
  if (await page.evaluate(() => !globalThis.axe)) await page.evaluate(`${axe}; undefined`);
  // An open menu covers whatever lies below it, and the rule on target size exempts those targets.
  const { violations } = await page.evaluate(() => globalThis.axe.run(document.querySelector(".menu ul") ?? document, { iframes: false, resultTypes: ["violations"], runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"] }));
  const told = violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html, failureSummary }) => `${html}\n${failureSummary}`).join("\n")}`);
  assert.deepEqual(told, [], name);
}

export async function picture(page, name) {
  if (pictures) await page.screenshot({ path: `${pictures}/${name}.png` });
}

export async function finish() {
  await browser.close();
  console.log(`${passed} passed, 0 failed in ${((Date.now() - began) / 1000).toFixed(1)} s`);
  process.exit();
}
