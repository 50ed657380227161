// Runs the manual's tests as they are printed, with the manual's Colyseus game.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { HUNG_MS, TIMEOUT, emptyDirectory } from "../harness/processes.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));

function examplesOf(page) {
  const text = fs.readFileSync(path.join(root, "docs/guides/nodejs", page), "utf8");
  return Array.from(text.matchAll(/```js\n(.*?)```/gs), ([, script]) => script);
}

for (const name of ["lobby.test.mjs", "game.test.mjs"]) {
  test(`${name} passes, and leaves no file`, TIMEOUT, async (context) => {
    // Only files inside the package can import it by its name.
    const directory = fs.mkdtempSync(path.join(root, "example-"));
    context.after(() => fs.rmSync(directory, { recursive: true }));
    const file = path.join(directory, name);
    fs.writeFileSync(
      file,
      examplesOf("testing.md").find((script) => script.startsWith(`// ${name}`)),
    );
    fs.writeFileSync(path.join(directory, "game.mjs"), examplesOf("colyseus.md")[0]);
    const cwd = emptyDirectory();
    const { stdout } = await promisify(execFile)(process.execPath, ["--test", file], {
      cwd,
      env: { ...process.env, NODE_TEST_CONTEXT: undefined },
      timeout: HUNG_MS,
    }).catch((error) => assert.fail(`${error.message}\n${error.stdout}`));
    assert.match(stdout, /pass 1\n.*fail 0\n/);
    assert.deepEqual(fs.readdirSync(cwd), []);
  });
}
