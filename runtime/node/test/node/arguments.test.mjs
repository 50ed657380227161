// The check of every call's arguments and options.
import assert from "node:assert/strict";
import fs from "node:fs";
import { after, test } from "node:test";

import * as headcount from "headcount";
import { Emitter } from "headcount/socket.io";
import ts from "typescript";

import { checkerOf } from "../../dist/arguments/check.js";
import { startNode } from "../harness/nodes.mjs";
import { CLUSTER_ONLY } from "../harness/redis-backend.mjs";
import { until } from "../harness/until.mjs";

const node = await startNode();
const { presence } = node;
after(() => node.kill());

const ignore = () => {};
const refuses = (call, message, code = "BADOPTION") =>
  assert.rejects(async () => call(), { code, message }, String(call));

const DIST = new URL("../../dist/", import.meta.url);
const DECLARED_CLASSES = fs
  .readdirSync(DIST, { recursive: true })
  .filter((file) => file.endsWith(".d.ts"))
  .map((file) => ts.createSourceFile(file, fs.readFileSync(new URL(file, DIST), "utf8"), ts.ScriptTarget.Latest, true))
  .flatMap(({ statements }) => statements.filter(ts.isClassDeclaration));

/** The methods of a class that its declaration does not mark as internal, each with its declared result. */
function publicMethods(name) {
  return DECLARED_CLASSES.find((declared) => declared.name.text === name)
    .members.filter((member) => ts.isMethodDeclaration(member) && ts.isIdentifier(member.name))
    .filter((member) => !member.getFullText().includes("@internal"))
    .map((member) => ({
      isStatic: member.modifiers?.some(({ kind }) => kind === ts.SyntaxKind.StaticKeyword),
      method: member.name.text,
      result: member.type.getText(),
    }));
}

const CLASSES = Object.entries({ ...headcount, Emitter }).filter(([, value]) => typeof value === "function");

const CALLS = CLASSES.flatMap(([name, Class]) =>
  publicMethods(name).map(({ isStatic, method, result }) => {
    const call = (isStatic ? Class : Class.prototype)[method];
    return { label: `${name}.${method}`, call, result, checker: checkerOf(call) };
  }),
);

const SAMPLES = ["text", 1000, 1, 1n, true, ignore, ["text"], {}];

/** A valid value of a type. Options get only those that are required. */
function sampleOf(type) {
  if (!type.fields) return SAMPLES.find((value) => type.test(value) || type.convert?.(value));
  const needed = Object.entries(type.fields).filter(([, field]) => field.isOptional === false);
  return Object.fromEntries(needed.map(([name, field]) => [name, sampleOf(field)]));
}

/** Valid arguments with these options added, in their own place or else at the end. */
function argumentsWith({ parameters }, options) {
  const types = Object.values(parameters);
  const args = types.map(sampleOf);
  const place = types.findIndex((type) => type.fields);
  return place < 0 ? [...args, options] : args.with(place, { ...args[place], ...options });
}

/** A refusal needs no instance, because it comes before the method. It is a rejection if the method returns a promise. */
async function assertFails({ label, call, result }, args, expected) {
  if (result.startsWith("Promise<")) await assert.rejects(call.apply(null, args), expected, label);
  else assert.throws(() => call.apply(null, args), expected, label);
}

/** All their arguments are sent. */
const EVENTS = ["Emitter.emit", "Emitter.serverSideEmit"];

const STRICT_CALLS = CALLS.filter(({ checker }) => checker && checker.signature.surplus !== "ignored");

test("every public method of every class has a signature", () => {
  assert.deepEqual(
    CALLS.filter(({ checker }) => !checker).map(({ label }) => label),
    [],
  );
  // No checked method has escaped the reading of the declarations.
  const found = new Set(CALLS.map(({ call }) => call));
  for (const [name, Class] of CLASSES)
    for (const [method, { value }] of Object.entries(Object.getOwnPropertyDescriptors(Class.prototype)))
      if (typeof value === "function" && checkerOf(value)) assert.ok(found.has(value), `${name}.${method}`);
  assert.ok(found.size > 100);
});

test("every call refuses an unknown option, and every write a surplus argument", async () => {
  for (const entry of STRICT_CALLS) {
    const { signature } = entry.checker;
    if (EVENTS.includes(entry.label)) continue;
    const args = Object.values(signature.parameters).map(sampleOf);
    if (signature.rest) await assertFails(entry, [...args, { unknown: 1 }], { code: /^(BADOPTION|InvalidArg)$/ });
    else await assertFails(entry, argumentsWith(signature, { unknown: 1 }), { code: "BADOPTION" });
    if (signature.surplus === "refused" && !signature.rest)
      await assertFails(entry, [...args, "surplus"], { code: "BADOPTION", message: /takes no further argument/ });
  }
});

test("every call that returns a promise or a handle does nothing after an abort", async () => {
  const reason = new Error("aborted");
  const signal = globalThis.AbortSignal.abort(reason);
  const waiting = STRICT_CALLS.filter(({ result }) => /^Promise<|\b(Handle|GameServer|RoomSocket)$/.test(result));
  assert.ok(waiting.length > 80);
  for (const entry of waiting) {
    // Its ticket outlives the call.
    if (entry.label === "MatchPool.enqueue" || EVENTS.includes(entry.label)) continue;
    const args = ["Node.start", "Emitter.connect"].includes(entry.label)
      ? [{ signal }]
      : argumentsWith(entry.checker.signature, { signal });
    await assertFails(entry, args, (error) => error === reason);
  }
});

test("the flags of Redis clients are refused, with the call that does what they mean", async () => {
  await presence.setex("owner", "ann", 1000);
  await presence.rpush("jobs", "one", "two");
  for (const [call, message] of [
    [() => presence.set("owner", "bob", "EX", 60), /setex\(key, value, seconds\)/],
    [() => presence.set("owner", "bob", { EX: 60 }), /but it got EX; use setex/],
    [() => presence.set("owner", "bob", { expiration: { type: "EX", value: 60 }, condition: "NX" }), /setNx/],
    [() => presence.raw().set("owner", "bob", "NX"), /setNx/],
    [() => presence.set("owner", "bob", ignore), /returns a promise/],
    [() => presence.get("owner", ignore), /returns a promise/],
    [() => presence.setNx("other", "bob", "EX", 60), /only the seconds/],
    [() => presence.setex("owner", 60, "1"), /the value before the seconds/],
    [() => presence.expire("owner", 5, "NX"), /incrbyExpireNx/],
    [() => presence.incr("other", 5), /incrby\(key, by\)/],
    [() => presence.hset("other", "map", "dust", "mode"), /needs a value/],
    [() => presence.lpop("jobs", 2), /one element/],
    [() => presence.blpop("jobs", "other", 1), /as an array/],
    [() => presence.subscribe("one", "two", ignore), /one at a time/],
    [() => presence.subscribe("one", ignore, true), /raw\(\)/],
    [() => node.channel("chat").publish("event", { text: "hello" }), /one value/],
    [() => node.lock("job", 5000), /no expiry/],
  ])
    await refuses(call, message);
  await refuses(() => presence.rpush("jobs", "three", { id: 4 }), /JSON.stringify/, "InvalidArg");
  await refuses(() => presence.compareAndSet("owner", "ann"), /`next`/, "InvalidArg");
  assert.deepEqual(
    [
      await presence.get("owner"),
      (await presence.ttl("owner")) > 60,
      await presence.llen("jobs"),
      await presence.exists("other"),
    ],
    ["ann", true, 2, 0],
  );
});

test("hset takes several fields, and the commands on several values an array", async () => {
  const { signal } = new AbortController();
  const added = [
    await presence.hset("room", "map", "dust"),
    await presence.hset("room", "map", "nuke", "mode", "duel", { signal }),
    await presence.hset("room", { round: 1 }),
    await presence.hset(
      "room",
      new Map([
        ["signal", "weak"],
        ["round", 2],
      ]),
      { signal },
    ),
    await presence.hset("room", ["a", 1, "b", 2]),
  ];
  assert.deepEqual(added, [true, 1, 1, 1, 2]);
  assert.equal(await presence.hdel("room", ["a", "b"]), 2);
  assert.deepEqual({ ...(await presence.hgetall("room")) }, { map: "nuke", mode: "duel", round: "2", signal: "weak" });
  await refuses(() => presence.hset("room", { map: undefined }), /`fields`/, "InvalidArg");
  assert.equal(await presence.sadd("set", ["ann", "bob"], { signal }), 2);
  assert.equal(await presence.del(["room", "set"]), 2);
});

test("a call can be the callback of forEach, map or an event", async () => {
  const keys = ["each:1", "each:2"];
  await presence.set("0", "an index is no key");
  assert.deepEqual(await Promise.all(keys.map(presence.incr, presence)), [1, 1]);
  assert.deepEqual(await Promise.all(Array.from(keys, presence.get, presence)), ["1", "1"]);
  assert.deepEqual(await Promise.all(keys.map(presence.del, presence)), [1, 1]);
  assert.equal(await presence.exists("0", "each:1"), 1);
  await presence.set("0", "trailing", undefined);

  const roster = node.roster("each");
  const arrived = [];
  const friends = await roster.follow([], (update) => arrived.push(...update.arrived));
  const guards = [await roster.track("ann", null), await roster.track("bob", null)];
  ["ann"].forEach(friends.add);
  new Set(["bob"]).forEach(friends.add);
  await until(() => arrived, ["ann", "bob"]);
  assert.throws(() => friends.add("cat", "dan"), { code: "BADOPTION" });
  await refuses(() => guards[0].update({ level: 1 }, { merge: true }), /but it got merge/);
  for (const { end } of [...guards, friends]) end(1006, Buffer.from("the reason of a close event"));
  await until(() => roster.count(), 0);
});

test("callbacks may be the methods of an object with its own state", CLUSTER_ONLY, async () => {
  class Client {
    packets = [];
    packet(text) {
      this.packets.push(text);
    }
  }
  const [rooms, client] = [await node.rooms("/state"), new Client()];
  const socket = rooms.connect("ann", client);
  await refuses(() => rooms.connect("bob", { packet: ignore, onEnd: ignore }), /but it got onEnd/);
  await refuses(() => rooms.connect("bob", {}), /`packet`/);
  await refuses(() => socket.join(undefined), /not undefined/);
  await refuses(() => rooms.disconnect("bob"), /to\(\.\.\.\)/);
  await rooms.broadcast("hello");
  await until(() => client.packets, ["hello"]);
});
