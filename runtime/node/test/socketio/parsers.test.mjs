// Values that JSON changes, with the default parser and with a custom one.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { Emitter } from "headcount/socket.io";
import msgpack from "socket.io-msgpack-parser";

import { decode, encodeForClients } from "../../dist/socketio/protocol/codec.js";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll, dropConnection, reconnect } from "./harness/cluster.mjs";
import { emitWithAck, startServer, stopAll, waitForPeers } from "./harness/servers.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

const value = {
  at: new Date(1_700_000_000_123),
  numbers: [NaN, Infinity, -Infinity, 1.5],
  nested: [{ at: new Date(0) }],
};
const asJson = JSON.parse(JSON.stringify(value));

for (const [name, options, expected] of [
  ["MessagePack", { parser: msgpack }, value],
  ["the default parser", {}, asJson],
]) {
  test(`with ${name}, clients of all servers receive the same values`, TIMEOUT, async (context) => {
    const settings = { ...options, connectionStateRecovery: {} };
    const here = await startServer("here", [], settings);
    const there = await startServer("there", [here], settings);
    await waitForPeers(here, there);
    const emitter = await Emitter.connect({ nodes: here.node.me().address });
    context.after(() => emitter.close());
    const sockets = [await client(here, "/", options), await client(there, "/", options)];
    const check = async (event) => {
      for (const { received } of sockets) {
        await until(() => received.some(([name]) => name === event));
        assert.deepEqual(received.find(([name]) => name === event)[1], expected, event);
      }
    };
    for (const socket of sockets) socket.on("question", (question, ack) => ack(question));
    assert.deepEqual(await emitWithAck(here.io, "question", value), [expected, expected]);
    here.io.emit("from a server", value);
    await check("from a server");
    await emitter.emit("from an emitter", value);
    await check("from an emitter");

    // A server that has just started must fetch the missed packet from another.
    await dropConnection(sockets[1]);
    here.io.emit("missed", value);
    const fresh = await startServer("fresh", [here], settings);
    await waitForPeers(here, there, fresh);
    await reconnect(sockets[1], fresh);
    assert.equal(sockets[1].recovered, true);
    await check("missed");

    const serverEvent = new Promise((resolve) => there.io.on("between servers", resolve));
    here.io.serverSideEmit("between servers", value);
    assert.deepEqual(await serverEvent, asJson);
  });
}

test("the codec preserves dates beside binary data and within the results of toJSON", () => {
  class Day extends Date {
    toJSON() {
      return "a day";
    }
  }
  const odd = JSON.parse('{"__proto__": 1e999}');
  const [bytes, wrapped, day, invalid, own] = decode(
    encodeForClients([Buffer.from("x"), { toJSON: () => value }, new Day(), new Date(NaN), odd]),
  );
  assert.deepEqual([bytes, wrapped, day, invalid.getTime(), own], [Buffer.from("x"), value, "a day", NaN, odd]);
});

test("the codec ignores a listed value that the message does not contain", () => {
  const nonJson = [["__proto__", "toString"], ["absent", "x"], []].map((path) => [path, "number", "NaN"]);
  const head = Buffer.from(JSON.stringify({ mark: "m", lengths: [], value: {}, nonJson }));
  assert.deepEqual(decode(Buffer.concat([Buffer.from([0, 0, 0, 0, head.length]), head])), {});
  assert.equal(typeof {}.toString, "function");
});
