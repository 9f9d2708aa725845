// What the tests share: waits, child processes, the gateway, and a player without a browser.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import net from "node:net";
import os from "node:os";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, isDeepStrictEqual } from "node:util";

const PATIENCE_MS = 30_000;

export const folder = fs.mkdtempSync(`${os.tmpdir()}/players-`);
process.on("exit", () => fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));

/** Waits until `look` gives the expected value. */
export async function until(look, expected = true) {
  for (const end = performance.now() + PATIENCE_MS; ; await sleep(20)) {
    const seen = await look();
    if (isDeepStrictEqual(seen, expected)) return;
    assert.ok(performance.now() < end, `${look} gives ${inspect(seen)}, and never ${inspect(expected)}`);
  }
}

/** Starts a program that ends with the test. */
export function start(test, program, flags) {
  const child = spawn(program, flags, { stdio: ["ignore", "pipe", "pipe"] });
  const [lines, errors, ended] = [[], [], once(child, "close")];
  createInterface(child.stdout).on("line", (line) => lines.push(line));
  createInterface(child.stderr).on("line", (line) => errors.push(line));
  test.after(() => child.kill("SIGKILL"));
  return { child, lines, errors, ended };
}

/** Starts examples/game_gateway, whose path is in GATEWAY. */
export async function startGateway(test, bind, ...flags) {
  const bots = flags.includes("--bots") ? [] : ["--bots", "0"];
  const all = ["--bind", bind, "--seconds", "300", "--verbose", ...bots, ...flags];
  const { child, lines, errors, ended } = start(test, process.env.GATEWAY, all);
  await until(() => lines.length > 0 || child.exitCode !== null);
  assert.match(lines[0] ?? errors.join("\n"), /^listening /);
  const url = lines[0].split(" ")[1];
  const words = (first, at) => lines.map((line) => line.split(" ")).filter((it) => it[0] === first).map((it) => it[at]);
  return {
    child,
    url,
    port: Number(url.split(":")[2]),
    /** The address of each session that has opened. */
    opened: () => words("opened", 1),
    /** The reason of each session that has ended. */
    ends: () => words("closed", 2),
    /** Waits for a good end, and returns how many moves the gateway has taken. */
    async moves() {
      assert.deepEqual(await ended, [0, null], errors.join("\n"));
      return Number(lines.at(-1).match(/^\d+ steps, (\d+) moves, \d+ states pushed$/)[1]);
    },
  };
}

export const KIND = { send: 1, request: 2, response: 3, error: 4, control: 5 };

/** A client over TCP or WebSocket that can choose its own address. */
export class Player {
  answersPings = true;
  #frames = [];
  #input = Buffer.alloc(0);

  /** Rejects with the HTTP status if the upgrade is refused. */
  static async connect(test, scheme, port, localAddress) {
    const to = { host: "127.0.0.1", port, localAddress };
    if (scheme === "tcp") {
      const socket = net.connect({ ...to, allowHalfOpen: true });
      await once(socket, "connect");
      return new Player(test, socket, false, Buffer.alloc(0));
    }
    const headers = {
      Connection: "Upgrade",
      Upgrade: "websocket",
      "Sec-WebSocket-Version": 13,
      "Sec-WebSocket-Key": Buffer.alloc(16).toString("base64"),
    };
    return new Promise((resolve, reject) => {
      const request = http.get({ ...to, headers, agent: false }).on("error", reject);
      request.on("response", (response) => reject(new Error(`status ${response.resume().statusCode}`)));
      request.on("upgrade", (_, socket, head) => resolve(new Player(test, socket, true, head)));
    });
  }

  constructor(test, socket, isWebSocket, head) {
    Object.assign(this, { socket, isWebSocket, address: `${socket.localAddress}:${socket.localPort}` });
    socket.on("data", (bytes) => this.#read(bytes)).on("error", () => {});
    test.after(() => socket.destroy());
    this.#read(head);
  }

  #read(bytes) {
    for (this.#input = Buffer.concat([this.#input, bytes]); this.#input.length >= 10; ) {
      if (this.isWebSocket && this.#input[0] !== 0x82) return;
      const frame = this.#input.subarray(this.isWebSocket ? ({ 126: 4 }[this.#input[1]] ?? 2) : 0);
      const payloadAt = 6 + frame.readUInt16BE(0);
      const end = payloadAt + frame.readUInt32BE(2);
      if (frame.length < end) return;
      const name = frame[9] & 1 ? "" : frame.toString("utf8", 11, payloadAt);
      if (name === "$zlink.heartbeat.ping") {
        if (this.answersPings) this.#write(KIND.control, "$zlink.heartbeat.pong", "");
      } else if (frame[7] !== KIND.send) {
        this.#frames.push({ kind: frame[7], name, payload: frame.subarray(payloadAt, end) });
      }
      this.#input = frame.subarray(end);
    }
  }

  /** Returns the next answer or closing notice. */
  async next() {
    await until(() => this.#frames.length > 0);
    return this.#frames.shift();
  }

  request(name, payload) {
    this.#write(KIND.request, name, payload);
    return this.next();
  }

  #write(kind, name, payload) {
    const flagsAndSequence = kind === KIND.request ? [1, 0, 0, 0, 0, 0, 0, 0, 1] : [0];
    const header = Buffer.from([0xf2, kind, 0, ...flagsAndSequence, name.length, ...Buffer.from(name)]);
    const frame = Buffer.concat([Buffer.alloc(6), header, Buffer.from(payload)]);
    frame.writeUInt16BE(header.length);
    frame.writeUInt32BE(Buffer.byteLength(payload), 2);
    // The mask is zero, so the bytes stay as they are.
    const length = frame.length < 126 ? [0x80 | frame.length] : [0xfe, frame.length >> 8, frame.length & 0xff];
    this.socket.write(Buffer.concat([Buffer.from(this.isWebSocket ? [0x82, ...length, 0, 0, 0, 0] : []), frame]));
  }

  /** Returns the player's number. */
  async join(name) {
    const { kind, payload } = await this.request("join", name);
    assert.equal(kind, KIND.response, `${name} is refused: ${payload}`);
    return Number(payload);
  }
}
