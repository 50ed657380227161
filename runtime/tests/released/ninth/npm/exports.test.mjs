// `exports.txt`, which `write` made under the release acbdcd80 (0.1.8). Never write it anew.
//
// It lists each export of the package's entry points, including types, and their public members.
import assert from "node:assert/strict";
import fs from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import ts from "typescript";

const require = createRequire(import.meta.url);
const LISTING = fileURLToPath(new URL("exports.txt", import.meta.url));
const ENTRY_POINTS = ["headcount", "headcount/colyseus", "headcount/socket.io"];

const isPublic = (symbol) => !/^(#|__[#@])/.test(symbol.name) && !symbol.getJsDocTags().some(({ name }) => name === "internal");

function listExports() {
  const files = ENTRY_POINTS.map((name) => require.resolve(name).replace(/\.js$/, ".d.ts"));
  // Without other packages' types, this takes a fraction of the time, and lists none of their members.
  const options = { noLib: true, types: [], module: ts.ModuleKind.NodeNext };
  const host = ts.createCompilerHost(options);
  host.resolveModuleNameLiterals = (names, file) => names.map(({ text }) => (text.startsWith(".") ? ts.resolveModuleName(text, file, options, host) : {}));
  const program = ts.createProgram(files, options, host);
  const checker = program.getTypeChecker();
  return ENTRY_POINTS.flatMap((entry, index) =>
    checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(files[index]))).flatMap((exported) => {
      const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      const members = checker.getDeclaredTypeOfSymbol(symbol).getProperties().filter(isPublic);
      const statics = symbol.flags & ts.SymbolFlags.Class ? checker.getTypeOfSymbol(symbol).getProperties().filter(isPublic) : [];
      const names = [exported.name, ...[...members, ...statics].map(({ name }) => `${exported.name}.${name}`)];
      const values = exported.name in require(entry) ? [`${entry}: value ${exported.name}`] : [];
      return [...names.filter((name) => !name.endsWith(".prototype")).map((name) => `${entry}: type ${name}`), ...values];
    }),
  );
}

export const write = () => fs.writeFileSync(LISTING, `${[...new Set(listExports())].sort().join("\n")}\n`);

test("each export of the release, and each of its members, still exists", () => {
  const current = new Set(listExports());
  assert.deepEqual(fs.readFileSync(LISTING, "utf8").trim().split("\n").filter((line) => !current.has(line)), []);
});
