// The check at startup, with copies of Colyseus and its schema library in which one thing has changed.
import assert from "node:assert/strict";
import fs from "node:fs";
import Module, { createRequire } from "node:module";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

const require = createRequire(import.meta.url);
const DIST = fileURLToPath(new URL("../../dist/colyseus", import.meta.url));

const builds = Object.fromEntries(
  ["core", "schema"].map((name) => [name, path.join(DIST, "../../node_modules/@colyseus", name)]),
);
const versions = Object.fromEntries(
  Object.entries(builds).map(([name, directory]) => [name, require(path.join(directory, "package.json")).version]),
);

/** Loads the CommonJS builds and the check anew, with an edit to the text of each file of one package, and runs the check. */
function checkWith(name, edit) {
  for (const file of Object.keys(require.cache))
    if ([DIST, builds.core, builds.schema].some((directory) => file.startsWith(directory))) delete require.cache[file];
  // Colyseus would warn that it is loaded twice.
  delete globalThis[Symbol.for("@colyseus/core")];
  const { readFileSync } = fs;
  const { _resolveFilename: resolve } = Module;
  fs.readFileSync = (file, ...rest) =>
    String(file).startsWith(builds[name]) ? edit(readFileSync(file, "utf8")) : readFileSync(file, ...rest);
  // An ES module could not be loaded twice.
  Module._resolveFilename = (...args) =>
    resolve.apply(Module, args).replace(/(@colyseus.(?:core|schema).build.*)\.mjs$/, "$1.cjs");
  try {
    const { Room, matchMaker } = require(path.join(builds.core, "build/index.cjs"));
    const { checkLibraries, checkMatchMaker } = require(path.join(DIST, "durable/internals/check.js"));
    checkLibraries(class extends Room {});
    checkMatchMaker(matchMaker);
  } finally {
    fs.readFileSync = readFileSync;
    Module._resolveFilename = resolve;
  }
}

test("the installed libraries pass", () => checkWith("core", (text) => text));

test("an unknown version is refused", () => {
  const release = (name, version) => () =>
    checkWith(name, (text) => text.replace(`"version": "${versions[name]}"`, `"version": "${version}"`));
  assert.throws(release("core", "0.19.0"), {
    code: "BADOPTION",
    message: /support @colyseus\/core 0.17 and 0.18, but 0.19.0 is installed/,
  });
  assert.throws(release("schema", "6.0.0"), {
    code: "BADOPTION",
    message: /support @colyseus\/schema 4 and 5, but 6.0.0 is installed/,
  });
});

/** One of each way of checking, and with HEADCOUNT_LONG=1 every private member. */
const RENAMED = process.env.HEADCOUNT_LONG
  ? {
      core: "__init _listing _lockedExplicitly _events _serializer _inputController _reservedSeats _reservedSeatTimeouts _reconnections _autoDisposeTimeout enqueueRaw onleave getMessageBytes _reserveSeat _onJoin _onLeave _onMessage _enqueuedMessages sendFullState onMessageEvents applyPatches applyUnreliablePatches encoder clientOptions unsubscribeLobby filterItemsForClient handleCreateRoom buildSeatReservation ccu klass skipHandshake RECONNECTING SHUTTING_DOWN",
      schema:
        "changeTrees refCount nextUniqueId schemas discardChanges hasChanges isFiltered isStreamCollection markVisible addTag _bindRoot _setSubscribed isSubscribed isFieldOpen _openField journal nextIndex SWITCH_TO_STRUCTURE DELETE_AND_ADD",
    }
  : { core: "_reconnections _enqueuedMessages RECONNECTING klass", schema: "changeTrees nextIndex" };

test("a renamed internal is refused, with the version", () => {
  for (const [name, members] of Object.entries(RENAMED)) {
    for (const member of members.split(" ")) {
      const check = () =>
        checkWith(name, (text) => text.replaceAll(new RegExp(`\\b${member}\\b`, "g"), "renamedMember"));
      assert.throws(
        check,
        { code: "BADOPTION", message: new RegExp(`this build of @colyseus/${name} ${versions[name]}, because its`) },
        member,
      );
    }
  }
});
