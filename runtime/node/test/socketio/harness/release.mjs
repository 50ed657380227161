// The JavaScript of an earlier release, compiled from the repository's history. It runs on the current native module.
import { execFileSync, spawnSync } from "node:child_process";
import fs from "node:fs";
import { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";

const require = createRequire(import.meta.url);
const root = fileURLToPath(new URL("../../..", import.meta.url));
const git = (...args) => execFileSync("git", args, { cwd: root, encoding: "utf8" });
const sourcesOf = (commit) => `${commit}:runtime/node/lib`;

/** The `skip` option of a test that needs this commit. */
export const skipWithout = (commit) =>
  spawnSync("git", ["cat-file", "-e", sourcesOf(commit)], { cwd: root }).status !== 0 &&
  `needs a clone with the commit ${commit}`;

/** Returns the exports of `headcount` and `headcount/socket.io`, and `remove`, which deletes their files. */
export function buildRelease(commit) {
  const { transpile } = require("typescript");
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), `headcount-${commit}-`));
  for (const name of ["native", "node_modules"])
    fs.symlinkSync(path.join(root, name), path.join(directory, name), "junction");
  for (const file of git("ls-tree", "-r", "--full-tree", "--name-only", sourcesOf(commit)).trim().split("\n")) {
    if (file.startsWith("colyseus/")) continue;
    fs.mkdirSync(path.join(directory, "dist", path.dirname(file)), { recursive: true });
    fs.writeFileSync(
      path.join(directory, "dist", file.replace(/ts$/, "js")),
      transpile(git("show", `${sourcesOf(commit)}/${file}`), { module: "commonjs", target: "es2022" }),
    );
  }
  return {
    ...require(path.join(directory, "dist")),
    ...require(path.join(directory, "dist/socketio")),
    remove: () => fs.rmSync(directory, { recursive: true }),
  };
}
