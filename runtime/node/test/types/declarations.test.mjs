// The package's type declarations, as an application compiles them without `skipLibCheck`.
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";

import ts from "typescript";

const root = path.join(import.meta.dirname, "../..");

test("the declarations compile in an application", () => {
  const options = {
    strict: true,
    noEmit: true,
    module: ts.ModuleKind.NodeNext,
    target: ts.ScriptTarget.ES2025,
    typeRoots: [path.join(root, "node_modules/@types")],
    types: ["node"],
  };
  const program = ts.createProgram(
    ["usage.mts", "colyseus.mts", "testing.mts"].map((name) => path.join(import.meta.dirname, name)),
    options,
  );
  const files = program.getSourceFiles();
  assert.ok(files.some(({ fileName }) => fileName.endsWith("@types/node/events.d.ts")));
  // Errors in other packages' declarations are not this package's.
  const own = files.filter(({ fileName }) => !path.relative(root, fileName).includes("node_modules"));
  assert.ok(own.some(({ fileName }) => fileName.endsWith("dist/colyseus/presence/index.d.ts")));
  const errors = own.flatMap((file) => program.getSemanticDiagnostics(file));
  assert.deepEqual(
    errors.map(({ file, messageText }) => `${file.fileName}: ${ts.flattenDiagnosticMessageText(messageText, " ")}`),
    [],
  );
});
