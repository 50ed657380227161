// Sessions that are away, kicks, exclusive logins and offline events.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { mirror } from "../harness/rosters.mjs";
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
  const [here, there] = [a, b].map((node) => node.roster("duel", { reconnectWindow: LONG_MS }));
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

test("a session is away only for its window, and a cancelled call not at all", async () => {
  const [brief, long] = [1000, LONG_MS].map((reconnectWindow) => a.roster("online", { reconnectWindow }));
  const [first, second] = [new AbortController(), new AbortController()];
  await brief.track("ann", 1, { signal: first.signal });
  first.abort();
  const cancelled = long.track("bob", 1, { signal: second.signal });
  second.abort();
  await assert.rejects(cancelled, { name: "AbortError" });
  assert.deepEqual(await metasOf(long, "bob"), []);
  await until(async () => (await long.count()) === 0);
});

test("a leaving node's sessions are away, and its offline events go to another node", async () => {
  const c = await startNode({ name: "c" }, [a]);
  const reported = [];
  const connection = new AbortController();
  await c.roster("deploy").onOffline(({ key }) => reported.push(key), { after: 1000 });
  await until(() => a.presence.exists("headcount:offline-handler:1:deploy"));
  await a.roster("deploy").onOffline(({ key }) => reported.push(key), { after: 1000, signal: connection.signal });
  await c.roster("deploy", { reconnectWindow: LONG_MS, reportOffline: true }).track("ann", 1);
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
  assert.deepEqual(calls, Array(2).fill({ key: "ann", since: calls[0].since, cause: "ended", meta: null }));
  await warning;
  await until(async () => !(await a.presence.exists("headcount:offline:1:retry")));
  handling.end();
});

test("end after an abort frees the seat, but not that of a later visit", async () => {
  const [here, there] = [a, b].map((node) => node.roster("quit", { reconnectWindow: LONG_MS }));
  const visit = async () => {
    const connection = new AbortController();
    const seat = await here.tryTrack("ann", 1, 1, { signal: connection.signal });
    connection.abort();
    return seat;
  };
  const [earlier, later] = [await visit(), await visit()];
  assert.equal(await earlier.end(), true);
  assert.deepEqual(
    (await there.get("ann")).map(({ away }) => away),
    [true],
  );
  assert.equal(await later.end(), true);
  assert.ok(await there.tryTrack("bob", 0, 1));
});

test("a crashed node's sessions are away, and follow the connected ones", async () => {
  const c = await startNode({ name: "crashes" }, [a]);
  const options = { reconnectWindow: LONG_MS };
  await c.roster("crash", options).track("ann", "old");
  await a.roster("crash", options).track("ann", "new");
  let sessions = [];
  const follower = await b.roster("crash").follow(["ann"], ({ players }) => (sessions = players.ann ?? sessions));
  await waitForReplication(c);
  c.kill();
  await until(() => sessions[1]?.away);
  assert.deepEqual(
    sessions.map((session) => Object.fromEntries(Object.entries(session).filter(([name]) => name !== "reference"))),
    [{ meta: "new" }, { meta: "old", away: true }],
  );
  await until(async () => (await a.roster("crash").get("ann"))[1].away);
  // A session can be away before its node is Down here. Until then, a write that all must confirm would wait for it.
  await until(() => [a, b].every((node) => node.members().filter(({ state }) => state === "up").length === 2));
  follower.end();
});

test("a kick and a later exclusive login end a session, also in a roster without options", async () => {
  const [awaited, unawaited] = [await a.roster("kick").track("ann", 1), await a.roster("kick").tryTrack("ann", 2, 1)];
  const { ended, update } = awaited;
  await waitForReplication(a);
  assert.equal(await b.roster("kick").kick("ann"), 2);
  assert.deepEqual([await ended, await unawaited.ended], ["requested", "requested"]);
  await assert.rejects(update(3), { code: "CLOSED" });

  const [first, second] = [a, b].map((node) => node.roster("once", { exclusive: true }));
  const phone = await first.track("ann", "phone");
  const desktop = await second.track("ann", "desktop");
  assert.equal(await phone.ended, "replaced");
  assert.deepEqual(await metasOf(first, "ann"), ["desktop"]);
  const stillWaiting = desktop.ended;
  desktop.end();
  await waitForReplication(b);
  assert.deepEqual(await metasOf(first, "ann"), []);
  assert.equal(await Promise.race([stillWaiting, setImmediate("pending")]), "pending");
});

test("a kick's reason reaches the session on another server", async () => {
  for (const reason of ["two words", undefined]) {
    const session = await a.roster("reasons").track("ann", 1);
    await waitForReplication(a);
    assert.equal(await b.roster("reasons").kick("ann", { reason }), 1);
    assert.deepEqual([await session.ended, session.kickReason], ["requested", reason]);
  }
  await assert.rejects(b.roster("reasons").kick("ann", "cheating"), { code: "BADOPTION" });
  await assert.rejects(b.roster("reasons").kick("ann", { reason: "x".repeat(124) }), { message: /limit of 123/ });
});

test("a friend follows an exclusive login to another node without seeing the player leave", async () => {
  const [here, there] = [a, b].map((node) => node.roster("friends", { exclusive: true, reconnectWindow: LONG_MS }));
  const first = await here.track("ann", "lobby");
  const seen = mirror();
  const following = await here.follow(["ann", "bob"], seen);
  assert.deepEqual(seen.metas(), { ann: ["lobby"] });
  const second = await there.track("ann", "match");
  assert.equal(await first.ended, "replaced");
  await until(seen.metas, { ann: ["match"] });
  await second.update("idle");
  await until(seen.metas, { ann: ["idle"] });
  second.end();
  await until(seen.metas, {});
  assert.deepEqual(
    seen.updates.flatMap(({ gone }) => gone),
    ["ann"],
  );
  following.end();
  await assert.rejects(here.track("x".repeat(20 << 20), null), { code: "ERR", message: /max_\w+_bytes/ });
});

test("ended resolves when the node leaves or is killed", async () => {
  for (const stop of ["leave", "kill"]) {
    const c = await startNode({ name: stop }, [a]);
    const [before, after] = [await c.roster("stop").track("ann", 1), await c.roster("stop").track("bob", 1)];
    const { ended } = before;
    await c[stop]();
    assert.deepEqual([await ended, await after.ended], ["nodeStopped", "nodeStopped"]);
  }
});

test("an event has the time, the cause and the parsed metadata", async () => {
  const events = [];
  const parse = ({ level }) => level;
  const handling = await b.roster("saves", { parse }).onOffline((event) => events.push(event), { after: 1000 });
  const connection = new AbortController();
  const me = await a.roster("saves", { reportOffline: true }).track("ann", { level: 1 }, { signal: connection.signal });
  await me.update({ level: 2 });
  const before = Date.now();
  connection.abort();
  const after = Date.now();
  await until(() => events.length > 0);
  const [{ since, ...rest }] = events;
  assert.deepEqual(rest, { key: "ann", cause: "dropped", meta: 2 });
  assert.ok(before - 50 <= since && since <= after + 50, `${since} is not within ${before} and ${after}`);
  handling.end();
});

for (const stop of ["abort", "leave"]) {
  test(`a handler that finishes during its ${stop} has handled its event`, async () => {
    const c = await startNode({ name: `handler-${stop}` }, [a]);
    const connection = new AbortController();
    let finish;
    await c
      .roster(stop)
      .onOffline(() => new Promise((resolve) => (finish = resolve)), { after: 1000, signal: connection.signal });
    (await a.roster(stop, { reportOffline: true }).track("ann", null)).end();
    await until(() => finish !== undefined);
    if (stop === "abort") connection.abort();
    const leaving = c.leave();
    setTimeout(finish, 50);
    await leaving;
    assert.ok(!(await a.presence.exists(`headcount:offline:1:${stop}`)));
  });
}

test("a second handler with another delay is refused", async () => {
  const handle = (after) => a.roster("jobs").onOffline(() => {}, { after });
  const handlers = [await handle(1000), await handle(1000)];
  await assert.rejects(handle(2000), { code: "BADOPTION", message: /"jobs" already has a handler/ });
  handlers.forEach((handler) => handler.end());
  (await handle(2000)).end();
});

test("bad options are refused", async () => {
  for (const options of [
    { reconnectWindow: -1 },
    { reportOffline: 1 },
    { reconnectWindow: LONG_MS + 1 },
    { reconnectWindow: 999 },
    { exclusive: "yes" },
  ])
    assert.throws(() => a.roster("bad", options), { code: "BADOPTION" });
  assert.throws(() => a.roster("bad", { reconnectWindow: "15s" }), /`reconnectWindow` of node.roster .* not a string/);
  for (const options of [undefined, {}, { after: 999 }, { after: 1000, delay: 1 }])
    await assert.rejects(
      a.roster("bad").onOffline(() => {}, options),
      { code: "BADOPTION" },
    );
});

test("a resume keeps the metadata, the seat and the token, and ends the old guard", async () => {
  const [here, there] = [a, b].map((node) => node.roster("resumed", { reconnectWindow: LONG_MS }));
  const old = await here.tryTrack("ann", { level: 7 }, 1);
  const token = old.token();
  const evicted = await there.resume("ann", token, { signal: new AbortController().signal });
  const connection = new AbortController();
  const { guard, meta } = await there.resume("ann", token, { signal: connection.signal });
  assert.deepEqual([meta, guard.token(), await old.ended], [{ level: 7 }, token, "resumed"]);
  assert.deepEqual([await evicted.guard.ended, evicted.guard.token()], ["resumed", token]);
  await guard.update({ level: 8 });
  connection.abort();
  await until(async () => (await here.get("ann"))[0]?.away);
  assert.equal(await here.tryTrack("bob", 0, 1), null);

  const aborted = new AbortController();
  const resuming = here.resume("ann", token, { signal: aborted.signal });
  aborted.abort();
  await assert.rejects(resuming, { name: "AbortError" });
  const last = await here.resume("ann", token);
  assert.deepEqual([last.meta, await last.guard.end()], [{ level: 8 }, true]);
  assert.throws(() => last.guard.token(), { code: "CLOSED" });
  assert.ok(await there.tryTrack("bob", 0, 1));
});

test("a refused resume tells why", async () => {
  const [here, there] = [a, b].map((node) => node.roster("refused", { reconnectWindow: LONG_MS, exclusive: true }));
  const [phone, desktop] = [(await here.track("ann", 1)).token(), (await there.track("ann", 2)).token()];
  await assert.rejects(here.resume("ann", phone), { code: "NOTRESUMED", reason: "replaced" });
  await here.kick("ann", { reason: "cheating" });
  await assert.rejects(there.resume("ann", desktop), { reason: "requested", kickReason: "cheating" });
  await assert.rejects(here.resume("ann", "anything"), { reason: "expired" });
  await assert.rejects(here.resume("ann", undefined), { code: "BADOPTION" });
});

test("rosters are listed, paged and watched with their counts and info", async () => {
  const [party, parties] = [a.roster("party:1"), b.rosters("party:", { parse: ({ mode }) => mode })];
  await assert.rejects(party.setInfo({}), { code: "EMPTYROSTER" });
  await assert.rejects(party.setInfo(), { code: "BADOPTION" });
  const updates = [];
  const watch = await parties.watch((update) => updates.push(update));
  assert.equal(updates[0].snapshot, true);
  const ann = await party.track("ann", null);
  await a.roster("party:2").track("bob", null);
  await party.setInfo({ mode: "ranked" });
  await until(() => updates.at(-1).rosters["party:1"]?.info === "ranked");
  const ranked = { count: 1, info: "ranked" };
  assert.deepEqual([await parties.get("party:1"), await parties.get("party:3")], [ranked, null]);
  assert.deepEqual({ ...(await parties.list()) }, { "party:1": ranked, "party:2": { count: 1, info: null } });
  const { next } = await parties.page({ size: 1 });
  assert.deepEqual(Object.keys((await parties.page({ after: next })).rosters), ["party:2"]);
  ann.end();
  await until(() => updates.at(-1).gone.includes("party:1"));
  assert.equal(updates.at(-1).count, 1);
  watch.end();
});
