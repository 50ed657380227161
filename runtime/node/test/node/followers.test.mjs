// The followers of one roster in one process, which share their work.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { CLUSTER_ONLY } from "../harness/redis-backend.mjs";
import { mirror } from "../harness/rosters.mjs";
import { until } from "../harness/until.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(() => [a, b].forEach((node) => node.kill()));

const ignore = () => {};
const names = (count) => Array.from({ length: count }, (_, index) => `p${index}`);

for (const seed of [1, 2, 3, 4]) {
  test(`followers that come, change and go each list exactly their players, seed ${seed}`, async () => {
    let state = seed;
    const random = (limit) => (state = (state * 48271) % 2147483647) % limit;
    const pick = (list) => list[random(list.length)];
    const keys = [...names(5), "__proto__", "7", "", 'a long name with "quotes"'];
    const rosters = [a, b].map((node) => node.roster(`model:${seed}`));
    const [sessions, followers] = [new Map(), []];
    const expected = ({ followed }) =>
      Object.fromEntries(
        [...followed].filter((key) => sessions.has(key)).map((key) => [key, [sessions.get(key).meta]]),
      );
    const steps = [
      async (key, meta) => {
        const session = sessions.get(key)?.session ?? (await pick(rosters).track(key, null));
        await session.update(meta);
        sessions.set(key, { session, meta });
      },
      (key) => {
        sessions.get(key)?.session.end();
        sessions.delete(key);
      },
      async (key) => {
        const [given, seen] = [[key, pick(keys), pick(keys)], mirror()];
        followers.push({ followed: new Set(given), seen, handle: await rosters[0].follow(given, seen) });
      },
      (key, _, follower) => {
        follower?.followed.add(key);
        follower?.handle.add(key);
      },
      (key, _, follower) => {
        follower?.followed.delete(key);
        follower?.handle.remove(key);
      },
      () => followers.shift()?.handle.end(),
      () => nextTurn(),
    ];
    for (let step = 1; step <= 1500; step++) {
      await pick(steps)(pick(keys), step, pick(followers));
      if (step % 50 === 0) await until(() => followers.map(({ seen }) => seen.metas()), followers.map(expected));
    }
  });
}

test("a snapshot has the earlier writes, and each follower gets its own copy", async () => {
  const online = a.roster("copies");
  const [first, second] = [mirror(), mirror()];
  await online.follow(["alice"], first);
  const alice = await online.track("alice", { level: 1 });
  await online.follow(["alice"], second);
  assert.deepEqual(second.updates[0].arrived, ["alice"]);
  await alice.update({ level: 2 });
  await until(second.metas, { alice: [{ level: 2 }] });
  second.updates[1].players.alice[0].meta.level = 3;
  assert.deepEqual(first.metas(), { alice: [{ level: 2 }] });
  assert.equal(Object.getPrototypeOf(first.updates[1].players), null);
});

test("a follower that another's listener ends gets nothing more", async () => {
  const online = a.roster("ending");
  const [ended, last] = [mirror(), mirror()];
  await online.follow(["alice"], ({ snapshot }) => snapshot || second.end());
  const second = await online.follow(["alice"], ended);
  await online.follow(["alice"], last);
  await online.track("alice", 1);
  await until(last.metas, { alice: [1] });
  assert.equal(ended.updates.length, 1);
  assert.throws(() => second.add("bob"), { code: "CLOSED" });
});

test("a message does not overtake a change while other followers join", CLUSTER_ONLY, async () => {
  const [online, seen, behind] = [a.roster("ordered"), mirror(), []];
  await online.follow(["alice"], seen);
  await a.channel("ordered").subscribe((level) => behind.push(!(seen.metas().alice?.[0] >= level)));
  await waitForReplication(a);
  const alice = await b.roster("ordered").track("alice", 0);
  for (let level = 1; level <= 200; level++) {
    await alice.update(level);
    await b.channel("ordered").publish(level);
    (await online.follow(["bob"], ignore)).end();
  }
  await until(() => behind, Array(200).fill(false));
});

test("followers count as one watch, which ends with the last of them", async (context) => {
  const node = await startNode({ limits: { maxWatches: 1 } });
  context.after(() => node.kill());
  const followers = await Promise.all(names(3).map((name) => node.roster("one").follow([name], ignore)));
  const refused = () => assert.rejects(node.roster("two").follow([], ignore), /max_watches/);
  await Promise.all([refused(), refused()]);
  followers.forEach((follower) => follower.end());
  await node.roster("two").follow([], ignore);
});

test("followers' keys count towards the memory limit, and a refused one leaves nothing behind", async (context) => {
  const node = await startNode({ limits: { maxMemoryBytes: 4 << 20 } });
  context.after(() => node.kill());
  const [online, seen, followers] = [node.roster("online"), mirror(), []];
  await online.follow(["p1"], seen);
  await assert.rejects(online.follow(names(100_000), ignore), { code: "OOM" });
  const fill = async () => {
    while (followers.length < 200) followers.push(await online.follow(names(1000), ignore));
  };
  await assert.rejects(fill, { code: "OOM" });
  assert.ok(followers.length > 50);
  followers.forEach((follower) => follower.end());
  await online.track("p1", 1);
  await until(seen.metas, { p1: [1] });
});

test("20,000 followers of one player see the crash of that player's server", async (context) => {
  const c = await startNode({ name: "c" }, [a]);
  context.after(() => c.kill());
  let listed = 0;
  const count = ({ arrived, gone }) => (listed += arrived.length - gone.length);
  await Promise.all(names(20_000).map((name) => a.roster("fans").follow(["star", name], count)));
  await c.roster("fans").track("star", null);
  await until(() => listed, 20_000);
  c.kill();
  await until(() => listed, 0);
});
