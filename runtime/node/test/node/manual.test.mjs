// Runs the manual's server with players and chat as printed, except for its ports.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { TIMEOUT, exited, until } from "../harness/processes.mjs";
import { isAway, startServers } from "../harness/social.mjs";

test("the manual's server has friends, seats and chat across two processes", TIMEOUT, async (context) => {
  const { node, connect } = await startServers(context);
  const statusOf = (player, friend) =>
    player.messages.flatMap(({ friends }) => friends?.players[friend] ?? []).at(-1)?.meta.status;

  const alice = await connect(0, "name=alice&friend=bob");
  const bob = await connect(1, "name=bob");
  bob.send({ say: "hello", status: "away", befriend: "alice" });
  await until(() => alice.messages.find(({ line }) => line)?.line, { from: "bob", text: "hello" });
  await until(() => [statusOf(alice, "bob"), statusOf(bob, "alice")], ["away", "online"]);

  const early = [{ say: "first" }, { say: "second" }];
  const others = await Promise.all([1, 2, 3, 4, 5].map((number) => connect(number % 2, `name=p${number}`, { early })));
  assert.deepEqual(others.map(({ code }) => code).filter(Boolean), [4000]);

  // Messages that arrive while the server is still seating the player are kept, in order.
  for (const player of others.filter(({ code }) => !code)) {
    const name = player.messages.find(({ welcome }) => welcome).welcome;
    const said = () => alice.messages.filter(({ line }) => line?.from === name).map(({ line }) => line.text);
    player.send({ say: "welcomed" });
    await until(() => said().includes("welcomed"));
    assert.deepEqual(said(), ["first", "second", "welcomed"]);
  }

  bob.socket.send("not JSON");
  assert.equal((await once(bob.socket, "close"))[0], 1008);
  await until(() => Promise.all(["table:1", "online"].map((name) => node.roster(name).count())), [5, 5]);
});

test("it leaves in a deploy, and its players keep their seats", TIMEOUT, async (context) => {
  const { node, children, connect } = await startServers(context);
  const players = await Promise.all([1, 2, 3, 4, 5, 6].map((number) => connect(1, `name=p${number}`)));
  children[1].kill("SIGTERM");
  assert.deepEqual(await exited(children[1]), [0, null]);
  await until(() => players.map(({ code }) => code), Array(6).fill(1012));
  assert.equal(await isAway(node, "p1"), true);
  assert.equal((await connect(0, "name=stranger")).code, 4000);
  assert.equal((await connect(0, "name=p1", { answer: { tokens: players[0].tokens } })).code, undefined);
});

test("a reconnect keeps the status and gets the missed lines, and ends no later login", TIMEOUT, async (context) => {
  const { node, connect } = await startServers(context);
  const linesOf = ({ messages }) => messages.flatMap(({ line }) => line?.text ?? []);
  const [phone, bob] = [await connect(0, "name=ann"), await connect(1, "name=bob")];
  phone.send({ status: "busy" });
  phone.send({ say: "first" });
  await until(() => linesOf(phone), ["first"]);
  const answer = { tokens: phone.tokens, after: phone.messages.findLast(({ id }) => id).id };
  phone.socket.terminate();
  bob.send({ say: "missed" });
  const back = await connect(1, "name=ann", { answer });
  await until(() => linesOf(back), ["missed"]);
  assert.equal((await node.roster("online").get("ann"))[0].meta.status, "busy");

  const desktop = await connect(0, "name=ann");
  const late = await connect(1, "name=ann", { answer });
  await until(() => [back.reason, late.reason], ["replaced", "replaced"]);
  assert.equal(desktop.code, undefined);
});

test("it disconnects a client that falls silent, and one that reads too slowly", TIMEOUT, async (context) => {
  const { node, connect } = await startServers(context);
  const [silent, healthy] = [await connect(0, "name=silent"), await connect(0, "name=healthy")];
  silent.socket.pause();
  await until(() => isAway(node, "silent"));
  assert.equal(healthy.code, undefined);
  healthy.socket.close();

  const slow = await connect(1, "name=slow");
  slow.socket.on("error", () => undefined).pause();
  await until(async () => {
    slow.socket.pong();
    await node.history("table:1", { maxLen: 10 }).publish("x".repeat(200_000));
    return isAway(node, "slow");
  });
});
