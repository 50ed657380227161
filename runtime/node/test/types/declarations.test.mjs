// The package's type declarations, as an application compiles them without `skipLibCheck`.
//
// The package itself is compiled with @types/node 20, so that version is repeated here only with HEADCOUNT_LONG=1.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import ts from "typescript";

const root = fileURLToPath(new URL("../..", import.meta.url));

const versions = [[26, "types-node-26"]];
if (process.env.HEADCOUNT_LONG) versions.push([20, "@types/node"]);

for (const [version, types] of versions) {
  test(`the declarations compile with @types/node ${version}`, (context) => {
    const typeRoot = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
    context.after(() => fs.rmSync(typeRoot, { recursive: true }));
    fs.symlinkSync(path.join(root, "node_modules", types), path.join(typeRoot, "node"), "junction");
    const options = {
      strict: true,
      noEmit: true,
      module: ts.ModuleKind.NodeNext,
      target: ts.ScriptTarget.ES2023,
      typeRoots: [typeRoot],
      types: ["node"],
    };
    const program = ts.createProgram(
      ["usage.mts", "colyseus.mts", "testing.mts"].map((name) => path.join(root, "test/types", name)),
      options,
    );
    const files = program.getSourceFiles();
    assert.ok(files.some(({ fileName }) => fileName.endsWith(`${types}/events.d.ts`)));
    // Errors in other packages' declarations are not this package's.
    const own = files.filter(({ fileName }) => !path.relative(root, fileName).includes("node_modules"));
    assert.ok(own.some(({ fileName }) => fileName.endsWith("dist/colyseus/presence/index.d.ts")));
    const errors = own.flatMap((file) => program.getSemanticDiagnostics(file));
    assert.deepEqual(
      errors.map(({ file, messageText }) => `${file.fileName}: ${ts.flattenDiagnosticMessageText(messageText, " ")}`),
      [],
    );
  });
}
