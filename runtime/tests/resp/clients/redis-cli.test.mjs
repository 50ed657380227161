// redis-cli against two nodes, with RESP2 and RESP3.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";

import { PASSWORD, USER, startNodes, stopAll, waitForSubscriptions } from "./nodes.mjs";
import { until } from "./until.mjs";

const BYTES = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
const LOGIN = ["--user", USER.username, "--pass", USER.password];

/** Starts redis-cli. Its output is kept as Latin-1, which has a character for each byte. */
function start({ host, port }, args, input = "") {
  const child = spawn("redis-cli", ["-h", host, "-p", port, "--no-auth-warning", ...args]);
  const cli = { child, stdout: "", stderr: "", closed: once(child, "close") };
  for (const stream of ["stdout", "stderr"]) {
    child[stream].setEncoding("latin1").on("data", (text) => (cli[stream] += text));
  }
  child.stdin.on("error", () => {}).end(input); // with a command in its arguments it may end before it reads
  return cli;
}

/** Runs redis-cli until it exits, and returns its output. */
async function run(node, args, input) {
  const cli = start(node, args, input);
  const [code] = await cli.closed;
  assert.deepEqual({ code, stderr: cli.stderr }, { code: 0, stderr: "" }, cli.stdout);
  return cli.stdout;
}

const lines = (text) => text.trimEnd().split("\n");

for (const protocol of [2, 3]) {
  describe(`redis-cli -${protocol}`, () => {
    const flags = [`-${protocol}`, ...LOGIN];
    const ask = async (node, ...args) => (await run(node, [...flags, ...args])).trimEnd();
    /** Types each row's command into one redis-cli, and expects the row's other cells as the lines of the reply. */
    const expectReplies = async (node, rows) => {
      const typed = rows.map(([command]) => `${command}\n`).join("");
      assert.deepEqual(lines(await run(node, [...flags, "--no-raw"], typed)), rows.flatMap((row) => row.slice(1)));
    };
    let a, b;
    before(async () => ([a, b] = await startNodes(2)));
    after(() => stopAll([a, b]));

    test("it authenticates by password or as a user, and negotiates the protocol version", async () => {
      assert.equal(await run(a, [`-${protocol}`, "-a", PASSWORD, "ACL", "WHOAMI"]), "default\n");
      assert.equal(await ask(a, "ACL", "WHOAMI"), "web");
      assert.match(await ask(a, "CLIENT", "INFO"), new RegExp(`\\bresp=${protocol}\\b`));
    });

    test("a wrong password is rejected", async () => {
      const cli = start(a, [`-${protocol}`, "-a", "wrong", "GET", "key"]);
      await cli.closed;
      assert.match(cli.stderr, /WRONGPASS/);
      assert.match(cli.stdout + cli.stderr, /NOAUTH/);
    });

    test("replies for all five data types are printed as with Redis", async () => {
      await expectReplies(a, [
        ["SET string 41", "OK"],
        ["INCR string", "(integer) 42"],
        ["MGET string missing", '1) "42"', "2) (nil)"],
        ["HSET hash name ada", "(integer) 1"],
        ["HGETALL hash", ...(protocol === 3 ? ['1# "name" => "ada"'] : ['1) "name"', '2) "ada"'])],
        ["SADD set ada", "(integer) 1"],
        ["SMEMBERS set", protocol === 3 ? '1~ "ada"' : '1) "ada"'],
        ["RPUSH list x y", "(integer) 2"],
        ["LRANGE list 0 -1", '1) "x"', '2) "y"'],
        ["ZADD scores 7 ada 3 bob", "(integer) 2"],
        ["ZRANGE scores 0 -1", '1) "bob"', '2) "ada"'],
        ["ZSCORE scores ada", protocol === 3 ? "(double) 7" : '"7"'],
      ]);
    });

    test("a binary value reaches the other node", async () => {
      assert.equal(await run(a, [...flags, "-x", "SET", "bytes"], BYTES), "OK\n");
      await until(() => run(b, [...flags, "GET", "bytes"]), `${BYTES.toString("latin1")}\n`);
    });

    test("MULTI queues commands and EXEC runs them", async () => {
      await expectReplies(a, [
        ["MULTI", "OK"],
        ["SET state open", "QUEUED"],
        ["GET state", "QUEUED"],
        ["EXEC", "1) OK", '2) "open"'],
      ]);
    });

    test("a blocking pop receives a push on the other node", async () => {
      const popping = start(b, [...flags, "BLPOP", "jobs", "0"]);
      await until(async () => /^blocked_clients:1\b/m.test(await ask(b, "INFO", "clients")));
      await ask(a, "RPUSH", "jobs", "first");
      await popping.closed;
      assert.deepEqual(lines(popping.stdout), ["jobs", "first"]);
    });

    test("--pipe loads keys, and --scan lists each of them once", async () => {
      const keys = Array.from({ length: 500 }, (_, index) => `piped:${index}`);
      const commands = keys.map((key) => `*3\r\n$3\r\nSET\r\n$${key.length}\r\n${key}\r\n$1\r\nx\r\n`).join("");
      assert.match(await run(a, [...flags, "--pipe"], commands), /errors: 0, replies: 500/);
      assert.deepEqual(lines(await ask(a, "--scan", "--pattern", "piped:*")).sort(), keys.sort());
    });

    for (const [subscribe, name, publish, received] of [
      ["SUBSCRIBE", "news", "PUBLISH", ["message", "news"]],
      ["PSUBSCRIBE", "sp?rt*", "PUBLISH", ["pmessage", "sp?rt*", "sports"]],
      ["SSUBSCRIBE", "shard", "SPUBLISH", ["smessage", "shard"]],
    ]) {
      test(`${subscribe} receives ${publish} from the other node`, async (t) => {
        const listening = start(b, [...flags, subscribe, name]);
        t.after(() => listening.child.kill());
        const confirmed = [subscribe.toLowerCase(), name, "1"];
        await until(() => lines(listening.stdout), confirmed);
        await waitForSubscriptions(b);
        assert.equal(await ask(a, publish, received.at(-1), "hello"), "1");
        await until(() => lines(listening.stdout), [...confirmed, ...received, "hello"]);
      });
    }
  });
}

test("redis-cli --bigkeys finds the biggest key of each type", async (t) => {
  const [node] = await startNodes(1);
  t.after(() => stopAll([node]));
  await run(node, LOGIN, "SET short x\nSET long xxxxx\nRPUSH queue x y z\nHSET player name ada\n");
  const report = await run(node, [...LOGIN, "--bigkeys"]);
  assert.match(report, /Sampled 4 keys/);
  assert.match(report, /Biggest +string found \W+long\W+ has 5 bytes/);
  assert.match(report, /Biggest +list found \W+queue\W+ has 3 items/);
  assert.match(report, /Biggest +hash found \W+player\W+ has 1 fields/);
});
