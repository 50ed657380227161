// Calls from JavaScript to the matches of `examples/arena`, which a Rust process hosts.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { startNode } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { until } from "../harness/processes.mjs";

let host, node, duels;

before(async () => {
  node = await startNode({ cluster: "arena" });
  const [port] = await freePorts(1);
  const profile = process.env.TEST_PROFILE ?? "debug";
  const arena = fileURLToPath(new URL(`../../../../${profile}/examples/arena`, import.meta.url));
  host = spawn(arena, ["--port", port, "--listen", "127.0.0.1:0", "--seeds", node.me().address], {
    stdio: ["ignore", "pipe", "ignore"],
  });
  await until(() => {
    assert.equal(host.exitCode, null, "the arena did not start");
    return host.stdout.read() !== null;
  });
  host.stdout.resume();
  duels = node.actors("pong");
});

after(() => {
  host.kill("SIGKILL");
  node.kill();
});

test("two players join, steer and leave, and a follower receives events until the end", async () => {
  const [received, followed] = [[], []];
  const ann = await duels
    .pool("friendly", 2)
    .join("ann", { event: (court) => received.push([ann.id, court.sides[0].player]) });
  await until(() => received.length > 0);
  assert.deepEqual(received[0], [ann.id, "ann"]);
  await until(() => duels.list("friendly"), [{ id: ann.id, node: node.members()[1].name, free: 1 }]);
  await duels
    .get(ann.id)
    .follow({ event: (court) => followed.push(court), end: (error) => followed.push(error ?? "end") });
  assert.equal(await ann.ask("steer", { player: "ann", to: 7 }), 1);
  assert.equal(ann.tell("steer", { player: "ann", to: 0.25 }), true);
  await until(() => followed.at(-1)?.sides[0].paddle === 0.25);

  (await duels.pool("friendly", 2).join("bob")).hold();
  await assert.rejects(duels.join(ann.id, "eve"), { code: "NOSEAT" });
  (await duels.join(ann.id, "bob")).end();
  await until(() => followed.at(-1) === "end");
  assert.equal(followed.at(-2).winner, "ann");
  await assert.rejects(ann.ask("steer", { player: "ann", to: 0 }), { code: "NOACTOR" });
  await until(() => !ann.tell("steer", { player: "ann", to: 0 }));
});

test("a player leaves the match at an abort or a disposal", async () => {
  for (const way of ["abort", "dispose"]) {
    const [pool, connection] = [duels.pool(way, 2), new AbortController()];
    const { id } = await pool.join("ann");
    let hasEnded = false;
    await duels.get(id).follow({ end: () => (hasEnded = true) });
    const bob = await duels.join(id, "bob", { signal: connection.signal });
    if (way === "abort") connection.abort();
    else bob[Symbol.dispose]();
    await until(() => hasEnded);
  }
});

test("an actor gets bytes as a list of numbers", async () => {
  const actor = await duels.create("bytes");
  // `serde` reads the fields of a struct from a list too, and names the first that does not fit.
  await assert.rejects(actor.ask("steer", Uint8Array.of(200, 1)), { message: /integer `200`, expected a string/ });
  assert.throws(() => actor.tell("steer", { player: "ann", to: NaN }), { code: "BADOPTION" });
});

test("a queue matches only the players who are still waiting", async () => {
  const pool = duels.pool("rated", 2).widening(10, 0);
  await pool.queue(["one", "party"], 0);
  await assert.rejects(pool.queue("eve", 1500, { signal: globalThis.AbortSignal.timeout(200) }), {
    name: "TimeoutError",
  });
  const [ann, bob] = await Promise.all([pool.queue("ann", 1500.4), pool.queue(["bob"], 1510)]);
  assert.deepEqual([ann, ann.players], [bob, ["ann", "bob"]]);
});

test("a queue forms teams from the tickets whose attributes agree", async () => {
  const pool = duels.pool("teams", 2).teams(2).equal("mode").overlapping("regions");
  const queue = (player, mode, regions, { signal } = {}) =>
    pool.queue(player, 0, { attributes: { mode, regions }, signal });
  const waiting = new globalThis.AbortController();
  const others = [queue("eve", "race", ["eu"], waiting), queue("fay", "flag", ["asia"], waiting)];
  const [ann, bob] = await Promise.all([queue("ann", "flag", ["eu", "us"]), queue("bob", "flag", ["us"])]);
  assert.deepEqual([ann, ann.teams.toSorted()], [bob, [["ann"], ["bob"]]]);
  await assert.rejects(duels.pool("teams", 4).queue("gus", 0), { code: "ERR", message: /in use with 2 seats/ });
  waiting.abort();
  await Promise.all(others.map((other) => assert.rejects(other, { name: "AbortError" })));
});

test("a ticket keeps its waiting time, and replaces one in another exclusive pool", async () => {
  const earlier = assert.rejects(duels.pool("first", 2).exclusive().queue("ann", 0), { code: "REPLACED" });
  await duels.pool("solo", 1).queue("bob", 0);
  const pool = duels.pool("second", 2).widening(0, 1).exclusive();
  const [found] = await Promise.all([
    pool.queue("ann", 0, { waited: 3_600_000 }),
    pool.queue("bob", 3000, { waited: 3_600_000 }),
  ]);
  assert.deepEqual(found.teams, [["ann", "bob"]]);
  await earlier;
});

test("an invalid ticket is refused", async () => {
  const pool = duels.pool("invalid", 2);
  for (const attributes of [{ level: NaN }, { regions: new Set(["eu"]) }, ["eu"]]) {
    await assert.rejects(pool.queue("ann", 0, { attributes }), { code: "BADOPTION" });
  }
  await assert.rejects(pool.queue("ann", 0, { waited: -1 }), { code: "BADOPTION" });
  await assert.rejects(pool.equal("mode").queue("ann", 0), { code: "ERR", message: /no value/ });
  await assert.rejects(pool.rule("missing").queue("ann", 0), { code: "ERR", message: /no matchmaking rule/ });
});

test("each invalid call fails with a code and a helpful message", async () => {
  const actor = await duels.create("mine");
  await assert.rejects(actor.ask("fly"), { code: "ERR", message: /only \["steer"\]/ });
  await assert.rejects(actor.ask("steer", { player: "ann" }), { code: "ERR", message: /missing field `to`/ });
  await assert.rejects(
    actor.follow(() => undefined),
    { code: "BADOPTION" },
  );
  await assert.rejects(duels.get("other").follow({}), { code: "NOACTOR" });
  await assert.rejects(duels.pool("rated", 2).queue("ann", NaN), { code: "BADOPTION" });
  await assert.rejects(node.actors("chess").timeout(1).create("a"), {
    code: "NOTSENT",
    message: /no reachable node hosts/,
  });
  assert.throws(() => duels.pool("rated", -1), { code: "BADOPTION" });
});
