// The end of a session handle, and updates of tracked sessions.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { startNode } from "../harness/nodes.mjs";
import { CLUSTER_ONLY, isOnRedis } from "../harness/redis-backend.mjs";
import { HUNG_MS, until } from "../harness/until.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(() => [a, b].forEach((node) => node.kill()));

const USES = {
  raw: (session) => session.raw().get("avatar"),
  atomic: (session) => session.atomic().lpop("gifts"),
  acknowledged: (session) => session.acknowledged("all", HUNG_MS).set("where", "lobby"),
  "a chain of handles": (session) => session.raw().atomic().acknowledged(1, HUNG_MS).raw().get("avatar"),
  "track on a derived handle": (session) => session.raw().track("room", "alice"),
  "a blocked pop": (session) => void session.blpop("gifts", 0).catch(() => {}),
  "a history subscription": (session) => session.history("chat").subscribe(() => {}),
  "a subscription": (session) => session.raw().subscribe("chat", () => {}),
  "a watch": (session) => session.watch("motd", () => {}),
  "a watch of presences": (session) => session.watchPresences("room", () => {}),
  owned: (session) => session.owned().get("motd"),
  "another session": (session) => session.session().get("motd"),
};

const optionsOf = (name) => (/acknowledge|chain|history|^a watch$/.test(name) ? CLUSTER_ONLY : {});

for (const [name, use] of Object.entries(USES)) {
  test(`a session's entries end with it after ${name}`, optionsOf(name), async () => {
    const session = a.presence.session();
    await session.sadd("online", name);
    await use(session);
    session.end();
    // The node's thread drops the handle of a call just after its reply.
    await until(() => a.presence.sismember("online", name), false);
    assert.deepEqual(await a.presence.presencesOf("room", "alice"), []);
  });
}

test("the handles of an ended session are closed, but not those with another owner", async () => {
  const session = a.presence.session();
  const [raw, owned, other] = [session.raw(), session.owned(), session.session()];
  await owned.set("of the node", "1");
  await other.set("of another session", "1");
  session.end();
  session.end();
  await assert.rejects(raw.set("ghost", "1"), { code: "CLOSED" });
  assert.equal(await owned.exists("of the node", "of another session", "ghost"), 2);
  other.end();
});

for (const [name, derive] of [
  ["at once", (presence) => presence],
  ["after acknowledgements", (presence) => presence.acknowledged("all", HUNG_MS)],
]) {
  test(
    `a session that was tracked ${name} keeps its reference through updates, in their order`,
    optionsOf(name),
    async () => {
      const tracked = await derive(a.presence).track(name, "alice", "online");
      const [{ reference }] = await a.presence.presencesOf(name, "alice");
      const updates = ["busy", "away"].map((status) => tracked.update(status));
      const expected = [{ reference, node: isOnRedis ? null : "a", meta: "away" }];
      assert.deepEqual(await a.presence.presencesOf(name, "alice"), expected);
      await Promise.all(updates);
      await until(() => b.presence.presencesOf(name, "alice"), expected);

      await assert.rejects(tracked.update({}), { code: "InvalidArg" });
      const last = tracked.update("leaving");
      tracked.end();
      assert.deepEqual(await a.presence.presencesOf(name, "alice"), []);
      await last;
      await assert.rejects(tracked.update("back"), { code: "CLOSED" });
      assert.deepEqual(await a.presence.presencesOf(name, "alice"), []);
    },
  );
}
