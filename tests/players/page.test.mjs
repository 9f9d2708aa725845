// The page of examples/game_gateway, and its session client, in headless Chromium.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate, createHash } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import { after, describe, it } from "node:test";

import { Chromium } from "./chromium.mjs";
import { Player, folder, startGateway, until } from "./kit.mjs";

const PAGE = new URL("../../examples/game_gateway/index.html", import.meta.url);
const ANY = "ws://127.0.0.1:0";
const HOSTILE = `<img src=x onerror=hit=1>"&lt;\\`;

const [CERTIFICATE, KEY] = [`${folder}/certificate.pem`, `${folder}/key.pem`];

/** Makes a self-signed certificate, and returns the hash by which Chromium trusts it alone. */
function makeCertificate() {
  const request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=gateway".split(" ");
  const rest = ["-addext", "subjectAltName=IP:127.0.0.1", "-out", CERTIFICATE, "-keyout", KEY];
  execFileSync("openssl", [...request, ...rest], { stdio: "pipe" });
  const { publicKey } = new X509Certificate(fs.readFileSync(CERTIFICATE));
  return createHash("sha256").update(publicKey.export({ type: "spki", format: "der" })).digest("base64");
}

const chromium = new Chromium(`--ignore-certificate-errors-spki-list=${makeCertificate()}`);

/** Runs in the page. It notes the times of dials, and counts what is given to an open socket. */
function spy() {
  window.seen = { dials: [], moves: 0, pongs: 0 };
  window.WebSocket = class extends WebSocket {
    constructor(url) {
      super(url);
      seen.dials.push(performance.now());
    }

    send(frame) {
      const text = new TextDecoder().decode(frame);
      seen.moves += text.includes("move");
      seen.pongs += text.includes("heartbeat.pong");
      super.send(frame);
    }
  };
}

async function enter(test, gateway, name, { url = PAGE, prepare = [] } = {}) {
  const page = await chromium.open(test, `${url}?gateway=${gateway.url}`, [spy, ...prepare]);
  await until(() => page.run(() => document.activeElement.name), "player");
  await page.call("Input.insertText", { text: name });
  await page.press("Enter");
  return page;
}

async function play(...all) {
  const page = await enter(...all);
  await until(() => status(page), "Connected");
  return page;
}

const status = (page) => page.run(() => document.getElementById("status").textContent);

/** Returns the cell in which each name is drawn, counted from the middle of the field. */
const places = (page) =>
  page.run(() => {
    const middle = document.getElementById("field").getBoundingClientRect();
    const cells = (box, at, size) => Math.round((box[at] + box[size] / 2 - middle[at] - middle[size] / 2) / 44);
    const place = (box) => [cells(box, "x", "width") + 0, 0 - cells(box, "y", "height")].join();
    const players = [...document.querySelectorAll(".player")];
    return Object.fromEntries(players.map((it) => [it.textContent, place(it.getBoundingClientRect())]));
  });

async function playsThroughDrain(test, bind, ...flags) {
  const gateway = await startGateway(test, bind, ...flags);
  const [red, blue] = [await play(test, gateway, "red"), await play(test, gateway, HOSTILE)];
  await red.press("ArrowUp", "KeyW", "ArrowLeft");
  await blue.press("KeyD", "ArrowRight", "ArrowDown");
  await until(() => places(red), { red: "0,0", [HOSTILE]: "3,-3" });
  await until(() => places(blue), { red: "-3,3", [HOSTILE]: "0,0" });
  assert.deepEqual(await red.run(() => [document.images.length, "hit" in window]), [0, false]);
  await red.screenshot(`two-players-${new URL(bind).protocol.slice(0, -1)}`);

  const both = (action) => Promise.all([red, blue].map((page) => page.run(action)));
  await both(() => {
    window.keys = setInterval(() => dispatchEvent(new KeyboardEvent("keydown", { code: "ArrowUp" })), 1);
  });
  await until(() => both(() => seen.moves > 50), [true, true]);
  gateway.child.kill("SIGTERM");
  const taken = await gateway.moves();
  const sent = await both(() => clearInterval(keys) ?? seen.moves);
  assert.equal(taken, sent[0] + sent[1]);
  assert.deepEqual(gateway.ends(), ["drained", "drained"]);
  assert.match(await status(red), /Trying again/);

  await startGateway(test, gateway.url, ...flags);
  await until(() => places(red), { red: "0,0", [HOSTILE]: "0,0" });
  await until(() => status(blue), "Connected");
  await blue.press("ArrowLeft");
  await until(() => places(red), { red: "0,0", [HOSTILE]: "-1,0" });
  await blue.close();
  await until(() => places(red), { red: "0,0" });
}

describe("the page", { concurrency: 3, timeout: 180_000 }, () => {
  after(() => chromium.close());

  it("keeps its session while none of its timers runs", async (test) => {
    const gateway = await startGateway(test, ANY);
    const stopTimers = () => (window.setInterval = window.setTimeout = () => 0);
    const page = await play(test, gateway, "hidden", { prepare: [stopTimers] });
    // The gateway closes a silent session after 5 pings, and one without a login after 10.
    await until(() => page.run(() => seen.pongs > 11));
    assert.deepEqual([gateway.opened().length, gateway.ends()], [1, []]);
  });

  it("fails its requests when the gateway freezes, and comes back", async (test) => {
    const gateway = await startGateway(test, ANY);
    const page = await play(test, gateway, "patient");
    const ask = (...all) => page.run((...it) => client.request(...it).catch((error) => error.code), ...all);
    assert.deepEqual(await ask("names", [1, 2]), ["patient", null]);
    assert.equal(await ask("names", Array(101).fill(1)), "BadRequest");
    assert.equal(await ask("fly"), "NotConfigured");
    gateway.child.kill("SIGSTOP");
    await until(() => fs.readFileSync(`/proc/${gateway.child.pid}/stat`, "utf8").includes(") T "));
    assert.equal(await ask("names", [1], 50), "TimedOut");
    assert.equal(await ask("names", [1], 60_000), "Disconnected");
    assert.equal(await status(page), "The gateway does not answer. Trying again…");
    assert.equal(await ask("names", [1]), "NotSent");
    gateway.child.kill("SIGCONT");
    await until(() => status(page), "Connected");
  });

  it("shows two players to each other, loses no move in a drain, and joins the next gateway", (test) =>
    playsThroughDrain(test, ANY));

  it("does the same over TLS", (test) =>
    playsThroughDrain(test, "wss://127.0.0.1:0", "--tls-cert", CERTIFICATE, "--tls-key", KEY));

  it("loses no move while it is too busy to see the notice of a drain", async (test) => {
    function stallBeforeNotice() {
      window.WebSocket = class extends WebSocket {
        constructor(url) {
          super(url);
          this.addEventListener("message", ({ data }) => {
            if (!new TextDecoder().decode(data).includes("session-closing")) return;
            for (const end = performance.now() + 600; performance.now() < end; );
            dispatchEvent(new KeyboardEvent("keydown", { code: "ArrowUp" }));
          });
        }
      };
    }
    const gateway = await startGateway(test, ANY);
    const page = await play(test, gateway, "busy", { prepare: [stallBeforeNotice] });
    gateway.child.kill("SIGTERM");
    assert.deepEqual([await gateway.moves(), await page.run(() => seen.moves)], [1, 1]);
  });

  it("gets in only from a listed site, and waits longer after each refusal", async (test) => {
    const site = http.createServer((_, it) => it.setHeader("Content-Type", "text/html").end(fs.readFileSync(PAGE)));
    await once(site.listen(0, "127.0.0.1"), "listening");
    test.after(() => site.close().closeAllConnections());
    const url = `http://127.0.0.1:${site.address().port}`;
    const gateway = await startGateway(test, ANY, "--origin", url);
    const [listed, other] = [await play(test, gateway, "listed", { url }), await enter(test, gateway, "other")];
    await until(() => other.run(() => seen.dials.length > 3));
    const dials = await other.run(() => seen.dials);
    [250, 500, 1000].forEach((least, at) => assert.ok(dials[at + 1] - dials[at] >= least - 1, `dials at ${dials}`));
    assert.match(await status(other), /refuses this site/);
    await until(() => places(listed), { listed: "0,0" });
  });

  it("tells why a name is refused, and is played by touch on a phone", async (test) => {
    const gateway = await startGateway(test, ANY, "--bots", "8");
    const page = await enter(test, gateway, "é".repeat(17));
    const phone = { width: 360, height: 640, deviceScaleFactor: 1, mobile: true };
    await page.call("Emulation.setDeviceMetricsOverride", phone);
    await page.call("Emulation.setTouchEmulationEnabled", { enabled: true });
    await until(() => status(page), "Cannot join: a name has 1 to 32 bytes");
    await page.screenshot("login");
    await page.run(() => document.activeElement.select());
    await page.call("Input.insertText", { text: "Zoë" });
    await page.touch("form button", () => {});
    await until(() => status(page), "Connected");
    const summary = () => page.run(() => document.getElementById("summary").textContent);
    const hasWalked = async () => /^9 players · you are at ([3-9]|\d\d+), 0$/.test(await summary());
    await page.touch("[value=east]", () => until(hasWalked));
    await page.screenshot("phone");
  });

  it("learns more names than one answer holds", async (test) => {
    const gateway = await startGateway(test, ANY);
    const page = await play(test, gateway, "first");
    const names = Array.from({ length: 120 }, (_, at) => `${at}`.padEnd(32, "\x01"));
    const join = async (name) => (await Player.connect(test, "ws", gateway.port)).join(name);
    // The page draws nothing meanwhile, so it meets all of them at once.
    await page.run(() => {
      window.drawLater = requestAnimationFrame;
      window.requestAnimationFrame = (action) => (window.waiting = action);
    });
    await Promise.all(names.map(join));
    await until(() => page.run(() => newest?.players.length), 121);
    await page.run(() => (window.requestAnimationFrame = drawLater)(waiting));
    await until(async () => Object.keys(await places(page)).sort(), [...names, "first"].sort());
  });
});
