// The package as a user installs it: in an empty directory, without a Rust toolchain.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
after(() => fs.rmSync(directory, { recursive: true }));

function run(program, ...args) {
  const result = spawnSync(program, args, { cwd: directory, encoding: "utf8", timeout: 60_000, env: { ...process.env, NODE_PATH: "", NODE_TEST_CONTEXT: undefined } });
  assert.equal(result.status, 0, `${program} ${args.join(" ")}\n${result.stdout}${result.stderr}`);
  return result.stdout;
}

test("the manual's examples work with the installed package", async () => {
  const here = path.dirname(fileURLToPath(import.meta.url));
  const archives = path.join(here, "../..");
  const archive = fs.readdirSync(archives).find((name) => name.endsWith(".tgz"));
  fs.writeFileSync(path.join(directory, "package.json"), "{}");
  run("npm", "install", "--no-audit", "--no-fund", "--omit=peer", path.join(archives, archive));
  const manual = fs.readFileSync(path.join(here, "node.md"), "utf8");
  const [, script] = /```js\n(.*?)```/s.exec(manual);
  fs.writeFileSync(path.join(directory, "first.mjs"), script);
  const [, expected] = /```text\n(.*?)```/s.exec(manual);
  assert.equal(run("node", "first.mjs"), expected);
  assert.equal(run("node", "-p", "typeof require('headcount').Node.start"), "function\n");
  const { version } = JSON.parse(fs.readFileSync(path.join(here, "../package.json"), "utf8"));
  assert.equal(run("npx", "headcount", "--version"), `headcount ${version}\n`, "package.json and Cargo.toml have one version");
  assert.match(run("npx", "headcount", "keygen"), /^[\w+/]{43}=\n$/);

  const [lobby] = /\/\/ lobby\.test\.mjs.*?(?=```)/s.exec(manual);
  fs.writeFileSync(path.join(directory, "lobby.test.mjs"), lobby);
  assert.match(run("node", "--test", "lobby.test.mjs"), /pass 1/);

  const [server] = /\/\/ server\.mjs\n.*?(?=```)/s.exec(manual);
  fs.writeFileSync(path.join(directory, "server.mjs"), server);
  const start = async () => {
    const child = spawn("node", ["server.mjs"], { cwd: directory, stdio: ["ignore", "pipe", "inherit"] });
    const [line] = await once(child.stdout, "data");
    return { child, line: String(line) };
  };
  const [predecessor, successor] = [await start(), await start()];
  assert.match(successor.line, / is ready: synchronised/);
  for (const { child } of [predecessor, successor]) {
    child.kill("SIGINT");
    assert.deepEqual(await once(child, "exit"), [0, null]);
  }
});
