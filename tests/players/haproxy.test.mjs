// A real HAProxy in front of two gateways, of which one drains.

import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import { text } from "node:stream/consumers";
import { describe, it } from "node:test";

import { KIND, Player, folder, start, startGateway, until } from "./kit.mjs";

const TCP = ["mode tcp"];
const HTTP = ["mode http", "option httpchk", "retry-on conn-failure 503"];
const CASES = [
  { scheme: "tcp", lines: TCP, proxy: "", flags: ["--tcp-health-checks"] },
  { scheme: "tcp", lines: TCP, proxy: "send-proxy", flags: ["--tcp-health-checks", "--proxy-protocol"] },
  { scheme: "tcp", lines: TCP, proxy: "send-proxy-v2", flags: ["--tcp-health-checks", "--proxy-protocol"] },
  { scheme: "ws", lines: TCP, proxy: "send-proxy-v2", flags: ["--tcp-health-checks", "--proxy-protocol"] },
  { scheme: "ws", lines: HTTP, proxy: "", flags: [] },
  { scheme: "ws", lines: HTTP, proxy: "send-proxy", flags: ["--proxy-protocol"] },
  { scheme: "ws", lines: HTTP, proxy: "send-proxy-v2", flags: ["--proxy-protocol"] },
];

/** Returns its port, and a function that gives one column of its statistics for both gateways. */
async function startHaproxy(test, lines, proxy, gateways) {
  const here = fs.mkdtempSync(`${folder}/haproxy-`);
  const free = net.createServer().listen(0, "127.0.0.1");
  await once(free, "listening");
  const { port } = free.address();
  await once(free.close(), "close");
  const config = `
global
    stats socket ${here}/stats
    nbthread 1
    maxconn 200
listen players
    bind 127.0.0.1:${port}
    ${lines.join("\n    ")}
    balance roundrobin
    option redispatch 1
    timeout connect 5s
    timeout client 30s
    timeout server 30s
    timeout check 5s
    default-server check inter 100ms ${proxy}
    server a 127.0.0.1:${gateways[0].port}
    server b 127.0.0.1:${gateways[1].port}
`;
  fs.writeFileSync(`${here}/haproxy.cfg`, config);
  const { child, errors } = start(test, "haproxy", ["-db", "-f", `${here}/haproxy.cfg`]);
  async function column(name) {
    assert.equal(child.exitCode, null, errors.join("\n"));
    const socket = net.connect(`${here}/stats`);
    socket.write("show stat -1 4 -1\n");
    const [head, ...rows] = (await text(socket).catch(() => "")).trim().split("\n").map((row) => row.split(","));
    return rows.map((row) => row[head.indexOf(name)].replace("* ", ""));
  }
  return { port, column };
}

/** A drain waits while answers may be on their way, and this player confirms none. They last 10 s at the least rate. */
async function prolongDrain(player) {
  player.answersPings = false;
  const number = await player.join("\x01".repeat(32));
  for (let asked = 0; asked < 17; asked++) {
    assert.equal((await player.request("names", JSON.stringify(Array(100).fill(number)))).kind, KIND.response);
  }
}

describe("behind HAProxy", { timeout: 180_000 }, () => {
  for (const { scheme, lines, proxy, flags } of CASES) {
    it(`all get in during a drain, and no check is a session: ${scheme}, ${lines[0]} ${proxy}`, async (test) => {
      const gateways = await Promise.all([0, 1].map(() => startGateway(test, `${scheme}://127.0.0.1:0`, ...flags)));
      const { port, column } = await startHaproxy(test, lines, proxy, gateways);
      const passed = lines === HTTP ? "L7OK" : "L4OK";
      await until(() => column("check_status"), [passed, passed]);

      const slow = await Player.connect(test, scheme, port, "127.0.0.2");
      await prolongDrain(slow);
      const [leaving, staying] = gateways[0].opened().length > 0 ? gateways : [gateways[1], gateways[0]];
      leaving.child.kill("SIGTERM");
      assert.equal((await slow.next()).name, "session-closing");

      const join = async (_, at) => {
        const player = await Player.connect(test, scheme, port, `127.0.0.${10 + at}`);
        await player.join(`player ${at}`);
        return player.address;
      };
      // These come before the checks have found the drain.
      const addresses = await Promise.all(Array.from({ length: 20 }, join));
      await until(() => column("status"), gateways.map((gateway) => (gateway === leaving ? "DOWN" : "UP")));
      assert.ok((await column("check_status")).includes(lines === HTTP ? "L7STS" : "L4CON"));
      assert.deepEqual(leaving.ends(), [], "the drain lasts");
      slow.socket.destroy();
      await leaving.moves();

      await until(() => staying.opened().length, 20);
      assert.equal(leaving.opened().length, 1);
      const seen = [...leaving.opened(), ...staying.opened()];
      if (proxy) assert.deepEqual(seen.sort(), [slow.address, ...addresses].sort());
    });
  }

  it("the limit of an address counts clients, and not the load balancer", async (test) => {
    const flags = ["--proxy-protocol", "--sessions-per-address-max", "1"];
    const gateway = await startGateway(test, "ws://127.0.0.1:0", ...flags);
    const { port, column } = await startHaproxy(test, HTTP, "send-proxy", [gateway, gateway]);
    await until(() => column("check_status"), ["L7OK", "L7OK"]);
    const connect = (address) => Player.connect(test, "ws", port, address);
    for (const address of ["127.0.0.2", "127.0.0.3"]) await (await connect(address)).join(address);
    await assert.rejects(connect("127.0.0.2"), /status 429/);
  });
});
