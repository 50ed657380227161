// The arguments, timeouts and signals of a test cluster's calls, and `eventually`.
import assert from "node:assert/strict";
import { test } from "node:test";

import { TestCluster, eventually } from "headcount/testing";

import { findDiscrepancy, readView } from "../../dist/testing/views.js";
import { HUNG_MS, TIMEOUT, until } from "../harness/processes.mjs";
import { SERVER, startCluster } from "./support.mjs";

const sockets = () => process.getActiveResourcesInfo().filter((it) => /TCP|UDP|Process/.test(it));

test("invalid options are refused", TIMEOUT, async () => {
  const server = (options) => ({ servers: { file: SERVER, ...options } });
  for (const [options, message] of [
    [3, /must be an object/],
    [{ size: 3 }, /has no option `size`; it takes nodes, /],
    [{ nodes: "3" }, /`nodes` must be an integer from 0 to 16/],
    [{ nodes: 0 }, /1 to 16 nodes and servers, not 0/],
    [{ nodes: 15, ...server() }, /not 17/],
    [{ persistent: "yes" }, /`persistent` must be true or false/],
    [{ timeout: "10s" }, /`timeout` must be an integer/],
    [{ signal: new AbortController() }, /`signal` must be an AbortSignal/],
    [{ options: { seeds: [] } }, /`options.seeds` is set by the test cluster/],
    [{ options: { dataDir: "data" } }, /pass `persistent: true`/],
    [{ options: { detectionTim: "1s" } }, /detectionTime/],
    [{ servers: 2 }, /must be an object/],
    [{ servers: {} }, /`servers.file` must be the path/],
    [server({ file: "no-such-file.mjs" }), /no-such-file.mjs, which is not a file/],
    [server({ cwd: "." }), /has no option `cwd`/],
    [server({ args: "2567" }), /`servers.args` must be an array/],
    [server({ args: (port) => port }), /`servers.args` must be an array/],
    [server({ env: { DEBUG: true } }), /`servers.env.DEBUG` must be a string/],
    [server({ env: { HEADCOUNT_GRACE: "1s" } }), /pass the setting in `options`/],
  ])
    await assert.rejects(TestCluster.start(options), { code: "BADOPTION", message });
  await until(sockets, []);
});

test("a refused call has no effect", TIMEOUT, async (context) => {
  const cluster = await startCluster(context, { nodes: 2 });
  const [a, b] = cluster.nodes;
  for (const [refused, message] of [
    [() => cluster.partition([a], [b]), /takes one side as one array/],
    [() => cluster.partition([a, b]), /got all members/],
    [() => cluster.crash(a, b), /takes several members as one array/],
    [() => cluster.crash(a, {}, b), /and then only { signal }/],
    [() => cluster.crash([]), /one of this cluster's nodes/],
    [() => cluster.crash([a, "node-2"]), /one of this cluster's nodes/],
    [() => cluster.crash(a, { timeout: 1 }), /has no option `timeout`/],
    [() => cluster.heal(a), /heal takes only { signal }/],
    [() => cluster.pause(a), /takes only servers/],
  ])
    await assert.rejects(refused, { code: "BADOPTION", message });
  await assert.rejects(cluster.crash(a, { signal: globalThis.AbortSignal.abort() }), { name: "AbortError" });
  await cluster.leader();
  for (const node of [a, b]) assert.equal(node.members().filter(({ state }) => state === "up").length, 2);
});

test("a wait ends with its signal or with the cluster", TIMEOUT, async (context) => {
  const [wait, whole] = [new AbortController(), new AbortController()];
  const options = { detectionTime: "60s", gossipInterval: "1s" };
  const cluster = await startCluster(context, { nodes: 2, options, signal: whole.signal });
  const [a] = cluster.nodes;
  const partition = cluster.partition(a, { signal: wait.signal });
  const leader = cluster.leader();
  wait.abort();
  await assert.rejects(partition, { name: "AbortError" });
  whole.abort();
  await assert.rejects(leader, { code: "CLOSED" });
  await assert.rejects(cluster.heal(), { code: "CLOSED", message: /has stopped/ });
  assert.throws(() => a.members(), { code: "CLOSED" });
  await cluster.stop();
  await until(sockets, []);
});

test("a timeout names what a node has not noticed", () => {
  const view = (fields) => ({ peers: [], leader: "a", voters: ["a", "b"], isSettled: true, ...fields });
  const a = (seen, fields) => ({
    name: "a",
    state: "running",
    side: 0,
    view: view({ peers: [["b", seen]], ...fields }),
  });
  const b = (state, side, fields) => ({ name: "b", state, side, view: view({ peers: [["a", "up"]], ...fields }) });
  const alone = { peers: [["a", "down"]] };
  for (const [members, expected, context] of [
    [[a("up"), b("running", 0)], undefined],
    [[a("up"), { ...b("running", 0), view: undefined }], "b does not respond"],
    [[a("connecting"), b("running", 0)], "a is not connected to b"],
    [[a("up"), b("running", 0)], "a is not connected to b", { hasIdleConnection: () => false }],
    [[a("up"), b("running", 0, { voters: ["a"] })], "b is waiting for a change of the voters a"],
    [[a("up"), b("running", 0, { leader: null })], "b has no leader yet"],
    [[a("up"), b("running", 1)], "a still considers b up"],
    [[a("down"), b("running", 1, alone)], "b still follows a"],
    [[a("down"), b("running", 1, { ...alone, leader: null })], undefined],
    [[a("down", { leader: null }), b("paused", 0)], undefined],
    [[a("down", { leader: null }), b("paused", 0)], "a has no leader yet", { tieBreaker: view() }],
    [[a("down"), b("ended", 0)], "a does not know that b has exited"],
    [[a("down"), b("ended", 1)], undefined],
    [[a("exited"), b("ended", 0)], undefined],
  ])
    assert.equal(findDiscrepancy(members, { hasIdleConnection: () => true, ...context }), expected);
});

test("a change is not noticed until the list of members shows it", () => {
  const members = () => ["me", "exited", "gone", "up"].map((name) => ({ name, state: "up" }));
  const peers = ["exited", "up", "down"].map((state) => [state, state]).concat([["returned", "up"]]);
  assert.deepEqual(Object.fromEntries(readView({ view: () => JSON.stringify({ peers }), members }, []).peers), {
    exited: "connecting",
    gone: "connecting",
    returned: "connecting",
    up: "up",
    down: "down",
  });
});

test("eventually retries wrong results and exceptions, and reports the last", TIMEOUT, async () => {
  const results = [() => 1, () => assert.fail(), async () => Object.assign(Object.create(null), { alice: [1] })];
  await eventually(() => results.shift()(), { alice: [1] }, { timeout: HUNG_MS });
  assert.equal(results.length, 0);

  for (const [read, message] of [
    [() => "2", /^expected 2 within 1 ms, but the function last returned '2'$/],
    [() => assert.fail("no route"), /last threw .*no route/s],
    [() => new Promise(() => {}), /never returned/],
  ])
    await assert.rejects(eventually(read, 2, { timeout: 1 }), { code: "TIMEOUT", message, stack: /calls\.test\.mjs/ });

  const controller = new AbortController();
  const hanging = () => new Promise(() => controller.abort());
  await assert.rejects(eventually(hanging, 2, { signal: controller.signal, timeout: 2 * TIMEOUT.timeout }), {
    name: "AbortError",
  });
  for (const args of [[() => undefined], [Promise.resolve(2), 2], [() => 2, 2, 100], [() => 2, 2, { interval: 1 }]])
    await assert.rejects(eventually(...args), { code: "BADOPTION" });
  await assert.rejects(eventually(Date.now, Number.isInteger), { code: "BADOPTION", message: /predicate/ });
});
