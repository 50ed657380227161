#!/usr/bin/env node
// Launches the CLI: `npx headcount demo`, `npx headcount keygen`, `npx headcount ask ..`
"use strict";
const { spawn } = require("node:child_process");
const { constants } = require("node:os");

const { CLI_FILE_NAME, binaryPath } = require("../dist/platform.js");

const cli = spawn(binaryPath(CLI_FILE_NAME), process.argv.slice(2), { stdio: "inherit" });
// On Windows `kill` terminates the CLI before it can leave gracefully, and the console has signalled it already.
const forward = process.platform === "win32" ? () => {} : (signal) => cli.kill(signal);
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP", "SIGBREAK"]) process.on(signal, forward);
cli.on("exit", (code, signal) => process.exit(code ?? 128 + constants.signals[signal]));
