// Tickets that wait while their players are followed, on any node.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";

import { Node } from "headcount";

import { nodeOptions } from "../harness/nodes.mjs";
import { until } from "../harness/until.mjs";
import { nextWarning } from "../harness/warnings.mjs";

const OPTIONS = nodeOptions({ detectionTime: "20s" });

const node = await Node.start(OPTIONS);
after(() => node.leave());

const follow = (matchmaking, ...players) => players.map((player) => matchmaking.follow(player, () => {}));
const storedTickets = async (kind, player) =>
  Object.keys(await node.presence.hgetall(`headcount:followed:1:${kind}:${player}`)).length;

describe("followed tickets", { concurrency: true }, () => {
  test("a ticket outlives its node with its waiting time, unless it is cancelled in between", async () => {
    const old = await Node.start({ ...OPTIONS, seeds: [node.me().address] });
    await old.ready();
    const poolOn = (each) => each.matchmaking("deployed").pool("ranked", 3);
    const matchmaking = node.matchmaking("deployed");
    follow(old.matchmaking("deployed"), "ann", "bob", "cat", "dan");
    await poolOn(old).enqueue(["cat", "dan"], 0);
    await poolOn(old).enqueue(["ann", "bob"], 0, { attributes: { map: "desert" }, waited: 60_000 });
    const queuedAt = Date.now();
    await until(() => poolOn(node).stats().players, 4);
    await old.leave();
    await until(() => ["ann", "dan"].map((player) => matchmaking.status(player).state), ["idle", "idle"]);
    assert.equal(await matchmaking.cancel("dan"), true);

    const waited = Date.now() - queuedAt;
    follow(matchmaking, "cat", "dan", "ann", "bob", "eve");
    let ticket;
    matchmaking.serve({ address: "s:1" }, ({ tickets, accept }) => {
      ticket = tickets.find(({ players }) => players.length === 2);
      return accept();
    });
    await poolOn(node).enqueue("eve", 0);
    await until(
      () => ["bob", "cat", "eve"].map((player) => matchmaking.status(player).state),
      ["matched", "idle", "matched"],
    );
    assert.deepEqual([ticket.attributes, ticket.waited >= 60_000 + waited], [{ map: "desert" }, true]);
    await until(() => storedTickets("deployed", "bob"), 0);
  });

  test("a replaced or cancelled ticket is not resumed", async () => {
    const matchmaking = node.matchmaking("cancelled");
    const pool = matchmaking.pool("ranked", 3);
    follow(matchmaking, "ann", "bob");
    await pool.enqueue(["ann", "bob"], 0);
    await until(() => pool.stats().players, 2);
    await pool.enqueue("bob", 0);
    await until(async () => [matchmaking.status("ann").state, await storedTickets("cancelled", "bob")], ["idle", 1]);
    assert.deepEqual(await Promise.all([pool.enqueue("ann", 0), matchmaking.cancel("ann")]), [undefined, true]);
    await until(async () => [matchmaking.status("ann").state, await storedTickets("cancelled", "ann")], ["idle", 0]);
  });

  test("kinds and players whose names contain colons do not share tickets", async () => {
    follow(node.matchmaking("100%:eu"), "ann");
    await node.matchmaking("100%:eu").pool("ranked", 2).enqueue("ann", 0);
    assert.equal(await node.matchmaking("100%").cancel("eu:ann"), false);
    assert.equal(await storedTickets("100%25%3Aeu", "ann"), 1);
  });

  test("an invalid ticket is an error, and one that the queue refuses later is a warning", async (t) => {
    const matchmaking = node.matchmaking("invalid");
    const pool = matchmaking.pool("ranked", 2);
    for (const party of [[], ["ann", "bob", "cat"]]) await assert.rejects(pool.enqueue(party, 0), /party|player/);
    await assert.rejects(pool.enqueue("ann", 0, { signal: t.signal }), { code: "BADOPTION" });
    assert.equal(await storedTickets("invalid", "ann"), 0);
    follow(matchmaking, "ann", "bob");
    await pool.enqueue("ann", 0);
    await until(() => pool.stats().players, 1);
    await Promise.all([
      nextWarning(/could not keep the player "bob" in the queue/),
      matchmaking.pool("ranked", 4).enqueue("bob", 0),
    ]);
  });

  test("each player of a ticket that is refused later learns why, on any node, until the next ticket", async (t) => {
    const other = await Node.start({ ...OPTIONS, seeds: [node.me().address] });
    t.after(() => other.leave());
    await other.ready();
    const [here, there] = [node, other].map((each) => each.matchmaking("refused"));
    const latest = {};
    for (const [matchmaking, player] of [
      [here, "ann"],
      [here, "cat"],
      [there, "dan"],
    ])
      matchmaking.follow(player, (status) => (latest[player] = status));
    await here.pool("ranked", 6).enqueue("ann", 0);
    await until(() => here.pool("ranked", 6).stats().players, 1);
    await here.pool("ranked", 4).enqueue(["cat", "dan"], 0);
    await until(
      () => [latest.cat, latest.dan].map((status) => [status?.state, status?.refused?.pool, status?.refused?.code]),
      Array(2).fill(["idle", "ranked", "ERR"]),
    );
    assert.match(latest.dan.refused.message, /seats/);
    assert.deepEqual([there.status("dan"), latest.ann], [latest.dan, { state: "queued", pool: "ranked" }]);

    await here.pool("ranked", 6).enqueue(["cat", "dan"], 0);
    await until(() => here.pool("ranked", 6).stats().players, 3);
    await here.cancel("cat");
    await until(() => [latest.cat, latest.dan], Array(2).fill({ state: "idle" }));
  });

  test(
    "a party leaves the queue once any of its players is no longer followed",
    { skip: !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" },
    async () => {
      const matchmaking = node.matchmaking("absent");
      const parties = [
        ["ann", "bob"],
        ["cat", "dan"],
        ["eve", "fay"],
      ];
      const leaving = follow(matchmaking, "cat", "fay");
      follow(matchmaking, "ann", "bob", "dan", "eve");
      for (const party of parties) await matchmaking.pool("ranked", 8).enqueue(party, 0);
      for (const follower of leaving) follower.end();
      await until(async () => (await storedTickets("absent", "dan")) + (await storedTickets("absent", "eve")), 0);
      await until(() => parties.map(([player]) => matchmaking.status(player).state), ["queued", "idle", "idle"]);
    },
  );
});
