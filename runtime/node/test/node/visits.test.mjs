// Lingering sessions and offline events.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { until } from "../harness/until.mjs";
import { nextWarning } from "../harness/warnings.mjs";

const LONG_MS = 600_000;

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(() => [a, b].forEach((node) => node.kill()));

const metasOf = async (roster, key) => (await roster.get(key)).map(({ meta }) => meta);

test("an aborted session keeps its seat until its player returns, and end frees it", async () => {
  const [here, there] = [a, b].map((node) => node.roster("duel", { linger: LONG_MS }));
  const connection = new AbortController();
  await here.tryTrack("ann", 1, 1, { signal: connection.signal });
  connection.abort();
  await waitForReplication(a);
  assert.equal(await there.tryTrack("bob", 0, 1), null);
  const seat = await there.tryTrack("ann", 2, 1);
  assert.deepEqual(await metasOf(there, "ann"), [2]);
  assert.equal(await seat.end(), true);
  assert.ok(await here.tryTrack("bob", 0, 1));
});

test("a session lingers only for its time, and a cancelled call not at all", async () => {
  const [brief, long] = [50, LONG_MS].map((linger) => a.roster("online", { linger }));
  const [first, second] = [new AbortController(), new AbortController()];
  await brief.track("ann", 1, { signal: first.signal });
  first.abort();
  const cancelled = long.track("bob", 1, { signal: second.signal });
  second.abort();
  await assert.rejects(cancelled, { name: "AbortError" });
  assert.deepEqual(await metasOf(long, "bob"), []);
  await until(async () => (await long.count()) === 0);
});

test("a leaving node's sessions linger, and its offline events go to another node", async () => {
  const c = await startNode({ name: "c" }, [a]);
  const reported = [];
  const connection = new AbortController();
  await c.roster("deploy").onOffline(({ key }) => reported.push(key), { after: 1000 });
  await until(() => a.presence.exists("headcount:offline-handler:1:deploy"));
  await a.roster("deploy").onOffline(({ key }) => reported.push(key), { after: 1000, signal: connection.signal });
  await c.roster("deploy", { linger: LONG_MS, reportOffline: true }).track("ann", 1);
  await c.roster("deploy", { reportOffline: true }).track("bob", 2);
  await c.leave();
  await until(() => reported.length > 0);
  assert.deepEqual([reported, Object.keys(await a.roster("deploy").list())], [["bob"], ["ann"]]);
  connection.abort();
});

test("an event returns after its handler has thrown, until the handler resolves", async () => {
  const online = a.roster("retry", { reportOffline: true });
  const calls = [];
  const warning = nextWarning(/the database is down/);
  const handler = async (event) => {
    if (calls.push(event) === 1) throw new Error("the database is down");
  };
  const handling = await b.roster("retry").onOffline(handler, { after: 1000 });
  (await online.track("ann", null)).end();
  await until(() => calls.length === 2);
  assert.deepEqual(calls, [{ key: "ann" }, { key: "ann" }]);
  await warning;
  await until(async () => !(await a.presence.exists("headcount:offline:1:retry")));
  handling.end();
});

test("bad options are refused", async () => {
  for (const options of [{ linger: LONG_MS + 1 }, { linger: -1 }, { linger: "5s" }, { reportOffline: 1 }])
    assert.throws(() => a.roster("bad", options), { code: "BADOPTION" });
  for (const options of [undefined, {}, { after: 999 }, { after: 1000, delay: 1 }])
    await assert.rejects(
      a.roster("bad").onOffline(() => {}, options),
      { code: "BADOPTION" },
    );
});
