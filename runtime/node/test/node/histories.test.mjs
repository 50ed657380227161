// Typed histories.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { startNode } from "../harness/nodes.mjs";
import { until } from "../harness/until.mjs";
import { nextWarning } from "../harness/warnings.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
after(() => [a, b].forEach((node) => node.kill()));

test("a subscriber resumes on another server, and gets each later value once", async () => {
  const values = [{ from: "ann", text: "hi" }, null, Buffer.from([0, 255]), "last"];
  const ids = await Promise.all(values.map((value) => a.history("resume").publish(value)));
  const received = [];
  using subscription = await b.history("resume").subscribe((message) => received.push(message), { after: ids[0] });
  assert.ok(subscription);
  const expected = values.map((value, index) => ({ id: ids[index], value }));
  await until(() => received, expected.slice(1));
  assert.deepEqual(await a.history("resume").recent(2), expected.slice(2));
});

test("calls that are not awaited keep their order, and trimmed messages are a gap", async () => {
  const chat = a.history("order", { maxLen: 2 });
  const [first, , , , recent] = await Promise.all([...[1, 2, 3, 4].map((it) => chat.publish(it)), chat.recent(10)]);
  assert.deepEqual(
    recent.map(({ value }) => value),
    [3, 4],
  );
  const received = [];
  const connection = new AbortController();
  const options = { after: first, gap: () => received.push("gap"), signal: connection.signal };
  await chat.subscribe(({ value }) => received.push(value), options);
  await until(() => received, ["gap", 3, 4]);
  connection.abort();
  void chat.publish(5);
  void chat.clear();
  assert.deepEqual(await chat.recent(10), []);
  assert.deepEqual(received, ["gap", 3, 4]);
});

test("a value that parse rejects is null, and one that JSON would lose is refused", async () => {
  const parse = (value) => (assert.equal(typeof value, "number"), value);
  await a.history("parse").publish("text");
  await a.history("parse").publish(7);
  const warned = nextWarning(/a value in the history "parse"/);
  const messages = await a.history("parse", { parse }).recent(2);
  assert.deepEqual(
    messages.map(({ value }) => value),
    [null, 7],
  );
  await warned;
  await assert.rejects(a.history("parse").publish(NaN), { code: "BADOPTION" });
  for (const options of [{ maxLen: 0 }, { maxLen: 1.5 }, { maxAge: 60 }])
    assert.throws(() => a.history("parse", options), { code: "BADOPTION" });
  await assert.rejects(a.history("parse").subscribe(assert.fail, { after: "7" }), { message: /message id/ });
});
