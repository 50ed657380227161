// The package as a user installs it: in an empty directory, without a Rust toolchain.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { HUNG_MS, exited, until } from "../harness/processes.mjs";

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
after(() => fs.rmSync(directory, { recursive: true }));

function run(program, ...args) {
  const result = spawnSync(program, args, {
    cwd: directory,
    encoding: "utf8",
    timeout: HUNG_MS,
    env: { ...process.env, NODE_PATH: "", NODE_TEST_CONTEXT: undefined },
  });
  assert.equal(result.status, 0, `${program} ${args.join(" ")}\n${result.stdout}${result.stderr}`);
  return result.stdout;
}

test("the manual's examples work with the installed package", async (context) => {
  const here = path.dirname(fileURLToPath(import.meta.url));
  const archives = path.join(here, "../../..");
  const archive = fs.readdirSync(archives).find((name) => name.endsWith(".tgz"));
  fs.writeFileSync(path.join(directory, "package.json"), "{}");
  run("npm", "install", "--offline", "--no-audit", "--no-fund", "--omit=peer", path.join(archives, archive));
  const readPage = (name) => fs.readFileSync(path.join(here, "../../docs/guides/nodejs", name), "utf8");

  const [server] = /\/\/ server\.mjs\n.*?(?=```)/s.exec(readPage("pm2.md"));
  // The example handles SIGINT only after it has printed its line, so a further line says when it can be stopped.
  fs.writeFileSync(path.join(directory, "server.mjs"), `${server}console.log("stoppable");`);
  const start = () => {
    const child = spawn("node", ["server.mjs"], { cwd: directory, stdio: ["ignore", "pipe", "inherit"] });
    context.after(() => child.kill("SIGKILL"));
    let output = "";
    child.stdout.on("data", (text) => (output += text));
    return { child, ready: () => until(() => output.includes("stoppable")).then(() => output) };
  };
  // The first server waits ten seconds for a seed, so the other examples run meanwhile.
  const predecessor = start();

  const manual = readPage("nodejs.md");
  const [, script] = /```js\n(.*?)```/s.exec(manual);
  fs.writeFileSync(path.join(directory, "first.mjs"), script);
  const [, expected] = /```text\n(.*?)```/s.exec(manual);
  assert.equal(run("node", "first.mjs"), expected);
  assert.equal(run("node", "-p", "typeof require('headcount').Node.start"), "function\n");
  const { version } = JSON.parse(fs.readFileSync(path.join(here, "../../package.json"), "utf8"));
  assert.equal(
    run("npx", "headcount", "--version"),
    `headcount ${version}\n`,
    "package.json and Cargo.toml have one version",
  );
  assert.match(run("npx", "headcount", "keygen"), /^[\w+/]{43}=\n$/);

  const [lobby] = /\/\/ lobby\.test\.mjs.*?(?=```)/s.exec(readPage("testing.md"));
  fs.writeFileSync(path.join(directory, "lobby.test.mjs"), lobby);
  assert.match(run("node", "--test", "lobby.test.mjs"), /pass 1/);

  const [data] = /\/\/ data\.mjs.*?(?=```)/s.exec(readPage("api.md"));
  fs.writeFileSync(path.join(directory, "data.mjs"), data);
  assert.equal(run("node", "data.mjs"), "welcome 1\n");

  await predecessor.ready();
  const successor = start();
  assert.match(await successor.ready(), / is ready: synchronised/);
  for (const { child } of [predecessor, successor]) {
    child.kill("SIGINT");
    assert.deepEqual(await exited(child), [0, null]);
  }
});
