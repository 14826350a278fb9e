// Drives one Chromium tab over the DevTools protocol, for measurements. Playwright records every request, which slows requests down.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { scratch } from "./server.js";

/** Runs in the page. */
function textAppears(text) {
  return new Promise((resolve, reject) => {
    const check = () => document.body?.textContent.includes(text) && resolve(observer.disconnect());
    const observer = new MutationObserver(check);
    observer.observe(document, { subtree: true, childList: true, characterData: true });
    setTimeout(() => reject(new Error(`the page does not show "${text}"`)), 600_000);
    check();
  });
}

export async function openTab(url) {
  const flags = ["--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-extensions"];
  const loopbackOnly = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost";
  const browser = spawn(process.env.CHROMIUM ?? "chromium", [...flags, loopbackOnly, "--remote-debugging-pipe", "--window-size=1280,800", `--user-data-dir=${scratch}/profile`, "about:blank"], {
    stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"],
  });
  const pending = [];
  let unread = "";
  browser.stdio[4].setEncoding("utf8").on("data", (chunk) => {
    const messages = (unread + chunk).split("\0");
    unread = messages.pop();
    for (const message of messages.map((text) => JSON.parse(text))) pending[message.id]?.(message);
  });
  async function send(method, params, sessionId) {
    const { result, error } = await new Promise((resolve) => {
      browser.stdio[3].write(`${JSON.stringify({ id: pending.push(resolve) - 1, method, params, sessionId })}\0`);
    });
    assert(!error && !result.exceptionDetails, JSON.stringify(error ?? result));
    return result;
  }
  const { targetId } = await send("Target.createTarget", { url: "about:blank" });
  const { sessionId } = await send("Target.attachToTarget", { targetId, flatten: true });
  await send("Page.navigate", { url }, sessionId);
  const evaluate = async (work, argument) => (await send("Runtime.evaluate", { expression: `(${work})(${JSON.stringify(argument)})`, awaitPromise: true }, sessionId)).result;
  const run = async (work, argument) => (await evaluate(work, argument)).value;
  return {
    run,
    waitForText: (text) => run(textAppears, text),
    async chooseFiles(files) {
      const { objectId } = await evaluate(() => document.querySelector("input[type=file]"));
      await send("DOM.setFileInputFiles", { objectId, files }, sessionId);
    },
    close: () => Promise.all([once(browser, "exit"), send("Browser.close")]),
  };
}
