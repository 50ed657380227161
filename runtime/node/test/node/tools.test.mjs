// Runs the manual's recipes in Vite, Next.js, Jest and Vitest.
import assert from "node:assert/strict";
import { exec } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { freePorts } from "../harness/ports.mjs";

/** They are installed only here, because no other test needs them. */
const PACKAGES = "next@16.5.3 react@19 react-dom@19 vite@8.4.6 vitest@5.1.2 jest@30.5.2";

const root = fileURLToPath(new URL("../..", import.meta.url));
const manual = ["development.md", "testing.md"]
  .map((page) => fs.readFileSync(path.join(root, "docs/guides/nodejs", page), "utf8"))
  .join("");
const example = (name) => new RegExp(`// ${name}.*?(?=\`\`\`)`, "s").exec(manual)[0];

describe("development tools", { skip: !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" }, () => {
  let project, listen;

  function write(name, text = example(name)) {
    fs.mkdirSync(path.dirname(path.join(project, name)), { recursive: true });
    fs.writeFileSync(path.join(project, name), text);
  }

  async function run(command, cwd = project) {
    const inherited = Object.entries(process.env).filter(([name]) => !/^(HEADCOUNT_|NODE_TEST_)/.test(name));
    const env = {
      ...Object.fromEntries(inherited),
      HEADCOUNT_LISTEN: listen,
      HEADCOUNT_SAVE_ON_LEAVE: "false",
      NEXT_TELEMETRY_DISABLED: "1",
      NO_COLOR: "1",
    };
    const { stdout, stderr } = await promisify(exec)(command, { cwd, env, timeout: 600_000 });
    return stdout + stderr;
  }

  before(async () => {
    project = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
    listen = `127.0.0.1:${await freePorts(1)}`;
    write("package.json", "{}");
    await run(`npm install --ignore-scripts --prefer-offline --no-audit ${PACKAGES}`);
    for (const part of ["dist", "native", "package.json"])
      fs.cpSync(path.join(root, part), path.join(project, "node_modules/headcount", part), { recursive: true });
    write("node.mjs");
  });
  after(() => fs.rmSync(project, { recursive: true, maxRetries: 5 }));

  test("after Vite's reloads, there is one node and one subscription", async () => {
    write("news.mjs");
    write(
      "reload.mjs",
      `import { createServer } from "vite";
      const vite = await createServer({ server: { middlewareMode: true, ws: false }, optimizeDeps: { noDiscovery: true } });
      const channels = new Set();
      for (let edit = 0; edit < 3; edit++) {
        vite.moduleGraph.invalidateAll();
        channels.add((await vite.ssrLoadModule("/news.mjs")).news);
      }
      const { node } = await vite.ssrLoadModule("/node.mjs");
      console.log(channels.size, "evaluations,", await node.presence.publish("news", "1"), "subscription");
      await Promise.all([vite.close(), node.leave()]);`,
    );
    assert.match(await run("node reload.mjs"), /3 evaluations, 1 subscription/);
  });

  for (const bundler of ["turbopack", "webpack"]) {
    test(`the standalone output of Next.js with ${bundler} runs outside its project`, async (context) => {
      write("next.config.mjs");
      write("app/online/route.js");
      await run(`npx next build --${bundler}`);
      const deployed = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
      context.after(() => fs.rmSync(deployed, { recursive: true, maxRetries: 5 }));
      fs.cpSync(path.join(project, ".next/standalone"), deployed, { recursive: true, verbatimSymlinks: true });
      fs.rmSync(path.join(project, ".next"), { recursive: true });
      const [port] = await freePorts(1);
      fs.writeFileSync(
        path.join(deployed, "request.mjs"),
        `import { until } from ${JSON.stringify(new URL("../harness/until.mjs", import.meta.url))};
        Object.assign(process.env, { HOSTNAME: "127.0.0.1", PORT: "${port}" });
        await import("./server.js");
        let response;
        await until(async () => (response = await fetch("http://127.0.0.1:${port}/online").catch(() => {})));
        console.log(await response.text());
        process.exit();`,
      );
      assert.match(await run("node request.mjs", deployed), /{"online":0}/);
    });
  }

  /** Saves four copies of the manual's test, so that they run in parallel. */
  function writeTests(directory, extension, change) {
    const lobby = example("lobby.test.mjs")
      .replace(/^.*"node:test";$/m, "let cluster;\nafterEach(() => cluster.stop());")
      .replace("async (t) =>", "async () =>")
      .replace("const cluster =", "cluster =")
      .replace("t.after(() => cluster.stop());", "");
    for (const copy of [1, 2, 3, 4]) write(`${directory}/lobby-${copy}.test.${extension}`, change(lobby));
  }

  test("Jest runs tests in parallel, with fake timers from the start", async () => {
    writeTests("jest", "js", (text) => text.replace(/^import (.*) from (".*");$/gm, "const $1 = require($2);"));
    const config = { roots: ["jest"], transform: {}, testTimeout: 120_000, fakeTimers: { enableGlobally: true } };
    write("jest.config.json", JSON.stringify(config));
    assert.match(await run("npx jest --maxWorkers=4"), /Tests: +4 passed/);
  });

  for (const pool of ["forks", "threads"]) {
    test(`Vitest runs tests in parallel ${pool}, with fake timers`, async () => {
      writeTests("vitest", "mjs", (text) => `${text}\nbeforeEach(() => void vi.useFakeTimers());`);
      const flags = `--globals --pool=${pool} --maxWorkers=4 --testTimeout=120000 --hookTimeout=120000`;
      assert.match(await run(`npx vitest run --dir vitest ${flags}`), /Tests +4 passed/);
    });
  }
});
