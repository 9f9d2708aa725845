// A client of the channel `orders`. It sends one request, prints each event with its time in milliseconds, and stops
// when its server is lost. With `drain`, it leaves as soon as it has the reply.
import { setTimeout as sleep } from "node:timers/promises";
import koffi from "koffi";

// The part of wakeful.h that this host uses. A struct may end after the last field that it needs.
const CLIENT = 2;
const Kind = {
  ready: 2, stateChanged: 3, missed: 4, lost: 5, failed: 6, replied: 9, declined: 10, unanswered: 11,
  stalled: 12, stopped: 15,
};
const Bytes = koffi.struct("Bytes", { data: "void *", length: "size_t" });
const Remote = koffi.struct("Remote", { size: "uint32_t", objectRole: "uint32_t", endpoint: "const char *" });
const Registration = koffi.struct("Registration", {
  size: "uint32_t", role: "uint32_t", name: "const char *", rid: Bytes, remotes: "Remote *", remoteCount: "size_t",
});
const Event = koffi.struct("Event", {
  size: "uint32_t", kind: "uint32_t", id: "uint64_t", parts: "void *", partCount: "size_t", reason: Bytes,
  value: "uint64_t",
});
koffi.proto("void OnEvent(void *context, void *engine, void *event)");

const library = koffi.load("libwakeful.so.1");
const lastError = library.func("const char *wakeful_last_error()");
function checked(prototype) {
  const call = library.func(`uint32_t wakeful_${prototype}`);
  return (...values) => {
    if (call(...values) !== 0) throw new Error(lastError());
  };
}
const wakeful = {
  engineNew: checked("engine_new(void *config, _Out_ void **engine)"),
  engineFree: checked("engine_free(void *engine)"),
  register: checked("register(void *engine, Registration *registration, void *bound, void *completion)"),
  targetChannel: checked("target_channel(const char *mesh, const char *channel, _Out_ void **target)"),
  targetFree: library.func("void wakeful_target_free(void *target)"),
  request: checked("request(void *engine, void *target, Bytes *parts, size_t count, uint64_t timeout, void *id)"),
  turnFor: checked("turn_for(void *engine, uint64_t budget, OnEvent *onEvent, void *context, void *report)"),
  drain: checked("drain(void *engine, uint64_t time)"),
  stop: checked("stop(void *engine, OnEvent *onEvent, void *context)"),
};
const bytes = (string) => ({ data: Buffer.from(string), length: Buffer.byteLength(string) });
const text = ({ data, length }) => (length ? Buffer.from(koffi.decode(data, "uint8_t", length)).toString() : "");

const [endpoint, ...rest] = process.argv.slice(2);
const drains = rest.join() === "drain";
if (!endpoint || (rest.length > 0 && !drains)) {
  console.error("usage: host.js ENDPOINT [drain]");
  process.exit(2);
}

const begun = performance.now();
const print = (line) => console.log(`${Math.floor(performance.now() - begun)} ${line}`);
const [made, orders] = [[null], [null]];
let isLost = false;
let thrown;

// No exception may pass through the library.
function onEvent(_context, engine, lent) {
  try {
    handle(engine, koffi.decode(lent, Event));
  } catch (error) {
    thrown ??= error;
  }
}

function handle(engine, event) {
  switch (event.kind) {
    case Kind.ready:
      print("ready");
      wakeful.request(engine, orders[0], bytes("hello"), 1, 10e9, null);
      if (drains) wakeful.drain(engine, 10e9);
      break;
    case Kind.replied: {
      const isEcho = event.partCount === 1 && text(koffi.decode(event.parts, Bytes)) === "hello";
      print(isEcho ? "replied echo" : "replied other");
      break;
    }
    case Kind.declined: case Kind.unanswered: case Kind.failed: print(`failed ${text(event.reason)}`); break;
    case Kind.stateChanged: print(`state ${text(event.reason)}`); break;
    case Kind.missed: print(`missed ${event.value}`); break;
    case Kind.stalled: print(`stalled ${Math.floor(event.value / 1e6)}`); break;
    case Kind.lost: print(`lost ${text(event.reason)}`); isLost = true; break;
    case Kind.stopped: print("stopped"); break;
  }
}

wakeful.engineNew(null, made);
const [engine] = made;
try {
  const remotes = { size: koffi.sizeof(Remote), objectRole: 0, endpoint };
  const size = koffi.sizeof(Registration);
  const client = { size, role: CLIENT, name: "orders", rid: bytes("node"), remotes, remoteCount: 1 };
  wakeful.register(engine, client, null, null);
  wakeful.targetChannel(null, "orders", orders);
  // `wakeful_wait` would block Node's own loop. So this host turns in fixed steps of 5 ms.
  while (!isLost) {
    await sleep(5);
    wakeful.turnFor(engine, 2e6, onEvent, null, null);
    if (thrown) throw thrown;
  }
  wakeful.stop(engine, onEvent, null);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
} finally {
  wakeful.targetFree(orders[0]);
  wakeful.engineFree(engine);
}
