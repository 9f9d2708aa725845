// Drives headless Chromium through its DevTools protocol, on a pipe. The browser can reach only loopback.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";

import { folder, until } from "./kit.mjs";

const FLAGS = [
  "--headless",
  "--remote-debugging-pipe",
  // The sandbox does not start for root. The browser loads only this repository's page.
  "--no-sandbox",
  "--no-first-run",
  "--no-proxy-server",
  "--disable-gpu",
  "--disable-dev-shm-usage",
  "--disable-extensions",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--disable-features=MediaRouter",
  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

export class Chromium {
  #child;
  #calls = new Map();
  #lastId = 0;
  /** The uncaught exceptions of each page, by its DevTools session. */
  #exceptions = new Map();

  constructor(...flags) {
    const all = [...FLAGS, `--user-data-dir=${fs.mkdtempSync(`${folder}/chromium-`)}`, ...flags, "about:blank"];
    this.#child = spawn("chromium", all, { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] });
    let rest = "";
    this.#child.stdio[4].setEncoding("utf8").on("data", (text) => {
      const messages = (rest + text).split("\0");
      rest = messages.pop();
      for (const { id, method, params, sessionId, ...answer } of messages.map((it) => JSON.parse(it))) {
        this.#calls.get(id)?.(answer);
        if (method === "Runtime.exceptionThrown") this.#exceptions.get(sessionId).push(params.exceptionDetails);
      }
    });
    this.#child.on("close", () => this.#calls.forEach((answer) => answer({ error: "Chromium has ended" })));
  }

  async call(method, params, sessionId) {
    const id = ++this.#lastId;
    this.#child.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    const { result, error } = await new Promise((resolve) => this.#calls.set(id, resolve));
    this.#calls.delete(id);
    assert.equal(error, undefined, `${method}: ${JSON.stringify(error)}`);
    return result;
  }

  /** Opens a window that closes with the test. `prepare` runs in it before the page's own script. */
  async open(test, url, prepare) {
    const { targetId } = await this.call("Target.createTarget", { url: "about:blank", newWindow: true });
    const { sessionId } = await this.call("Target.attachToTarget", { targetId, flatten: true });
    const page = new Page((method, params) => this.call(method, params, sessionId));
    this.#exceptions.set(sessionId, page.exceptions);
    page.close = () => this.call("Target.closeTarget", { targetId });
    test.after(() => page.close().catch(() => {}));
    await page.call("Runtime.enable");
    await page.call("Page.enable");
    await page.call("Emulation.setFocusEmulationEnabled", { enabled: true });
    for (const it of prepare) await page.call("Page.addScriptToEvaluateOnNewDocument", { source: `(${it})()` });
    await page.call("Page.navigate", { url });
    await until(() => page.run(() => location.href !== "about:blank" && document.readyState), "complete");
    return page;
  }

  async close() {
    const ended = once(this.#child, "close");
    this.call("Browser.close").catch(() => {});
    await ended;
  }
}

class Page {
  exceptions = [];

  constructor(call) {
    this.call = call;
  }

  /** Runs a function in the page, and returns its result. */
  async run(action, ...values) {
    const expression = `(${action})(...${JSON.stringify(values)})`;
    const answer = await this.call("Runtime.evaluate", { expression, awaitPromise: true, returnByValue: true });
    assert.deepEqual([answer.exceptionDetails, ...this.exceptions], [undefined]);
    return answer.result.value;
  }

  async press(...codes) {
    for (const code of codes) {
      const key = code === "Enter" ? { code, text: "\r", windowsVirtualKeyCode: 13 } : { code };
      for (const type of ["keyDown", "keyUp"]) await this.call("Input.dispatchKeyEvent", { type, ...key });
    }
  }

  /** Puts a finger on an element while `meanwhile` runs. */
  async touch(selector, meanwhile) {
    const box = await this.run((it) => document.querySelector(it).getBoundingClientRect().toJSON(), selector);
    const touchPoints = [{ x: box.x + box.width / 2, y: box.y + box.height / 2 }];
    await this.call("Input.dispatchTouchEvent", { type: "touchStart", touchPoints });
    await meanwhile();
    await this.call("Input.dispatchTouchEvent", { type: "touchEnd", touchPoints: [] });
  }

  /** Writes a picture of the page into the folder SCREENSHOTS, if that is set. */
  async screenshot(name) {
    if (!process.env.SCREENSHOTS) return;
    const { data } = await this.call("Page.captureScreenshot");
    fs.writeFileSync(`${process.env.SCREENSHOTS}/${name}.png`, data, "base64");
  }
}
