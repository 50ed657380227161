#!/usr/bin/env node
// Launches the CLI: `npx headcount demo`, `npx headcount keygen`, `npx headcount ask ..`
"use strict";
const { spawn } = require("node:child_process");
const { constants } = require("node:os");
const { join } = require("node:path");

const { CLI_FILE_NAME, platform, requireBinary } = require("../dist/platform.js");

const file = requireBinary(join(__dirname, "..", "native", platform(), CLI_FILE_NAME));
const cli = spawn(file, process.argv.slice(2), { stdio: "inherit" });
// On Windows `kill` terminates the CLI before it can leave gracefully, and the console has signalled it already.
const forward = process.platform === "win32" ? () => {} : (signal) => cli.kill(signal);
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP", "SIGBREAK"]) process.on(signal, forward);
cli.on("exit", (code, signal) => process.exit(code ?? 128 + constants.signals[signal]));
