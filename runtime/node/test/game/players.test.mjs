// Topic history, disconnect reasons and locks.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import { startNode } from "../harness/nodes.mjs";
import { until } from "../harness/processes.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(async () => {
  await b.leave();
  await a.leave();
});

test("a subscriber resumes from an id on another node, and is told of a gap", async () => {
  const chat = a.presence.history("guild", { maxLen: 2, maxAge: 600_000 });
  const ids = [];
  for (const text of ["one", "two", "three", "four"]) ids.push(await chat.publish(text));
  const there = b.presence.history("guild");
  await until(
    () =>
      there
        .recent(9)
        .map(({ payload }) => payload)
        .join() === "three,four",
  );
  const events = [];
  const subscription = await there.subscribe((message) => events.push(message), {
    after: ids[0],
    gap: () => events.push("gap"),
  });
  await until(() => events.length === 3);
  const id = await chat.publish("five");
  await until(() => events.length === 4);
  assert.deepEqual(events, [
    "gap",
    { id: ids[2], payload: "three" },
    { id: ids[3], payload: "four" },
    { id, payload: "five" },
  ]);
  subscription.end();
  assert.deepEqual(a.presence.raw().history("guild").recent(1), [{ id, payload: Buffer.from("five") }]);
  await chat.clear();
  await until(() => there.recent(9).length === 0);
});

test("a history refuses bad limits and ids", async () => {
  for (const maxLen of [0, -1, NaN, 100_001])
    await assert.rejects(a.presence.history("t", { maxLen }).publish("x"), /max_len must be between/);
  for (const maxAge of [0, -1, NaN, Infinity])
    await assert.rejects(a.presence.history("t", { maxAge }).publish("x"), /max_age must be between/);
  await assert.rejects(
    a.presence.history("t").subscribe(() => {}, { after: "yesterday" }),
    /a message id has the form/,
  );
});

test("a lock has one holder, and the next one waits for its release", async () => {
  const held = await a.lock("boss");
  assert.equal(await b.tryLock("boss"), null);
  const waiting = b.lock("boss");
  assert.equal(held.isHeld, true);
  held.release();
  const next = await waiting;
  assert.deepEqual([held.isHeld, next.isHeld], [false, true]);
  next.release();
});

test("sockets, sessions and locks can tell that their node has left", async () => {
  const c = await startNode({ name: "c" }, [a]);
  const rooms = await c.rooms("/");
  const connect = (id) =>
    new Promise((resolve) => {
      const socket = rooms.connect(id, {
        packet: () => {},
        end: (...args) => resolve(...args, socket.disconnectReason),
      });
    });
  const [kicked, stranded] = [connect("kicked"), connect("stranded")];
  await rooms.to("kicked").disconnect();
  assert.equal(await kicked, "requested");
  const [session, lock] = [await c.roster("online", { exclusive: true }).track("cat", null), await c.lock("gate")];
  await c.leave();
  assert.deepEqual([await stranded, await session.ended], ["nodeStopped", "nodeStopped"]);
  await lock.lost;
  (await a.lock("gate")).release();
  await assert.rejects(c.lock("gate"), { code: "CLOSED" });
});

test("the manual's example of a history runs", async () => {
  const page = fs.readFileSync(new URL("../../docs/guides/players/topic-history.md", import.meta.url), "utf8");
  const [, script] = /```js\n(.*?)```/s.exec(page);
  const example = await import(
    `data:text/javascript,${encodeURIComponent(`export default async (node, console) => {${script}}`)}`
  );
  const printed = [];
  await example.default(a, { log: (...values) => printed.push(inspect(values)) });
  assert.match(printed.join(), /from: 'bob'/);
});
