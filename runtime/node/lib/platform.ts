// Locates the binaries for this platform.
import "./bundle-check.js";

import { existsSync, readFileSync } from "node:fs";
import path from "node:path";

/**
 * Lists the libraries loaded into this process. Node's diagnostic report does too, but it first resolves the host names
 * of all open connections.
 */
const MEMORY_MAPS = "/proc/self/maps";

const isMusl = (): boolean =>
  process.platform === "linux" && existsSync(MEMORY_MAPS) && readFileSync(MEMORY_MAPS, "latin1").includes("/ld-musl-");

/** The file name of the CLI. */
export const CLI_FILE_NAME = process.platform === "win32" ? "headcount.exe" : "headcount";

/** Returns the platform as Node names it, with a suffix if the C library is musl. */
export function platform(): string {
  return `${process.platform}-${process.arch}${isMusl() ? "-musl" : ""}`;
}

/** Returns the path of a binary for this platform. Throws if the package does not include it. */
export function binaryPath(name: string): string {
  const file = path.join(__dirname, "..", "native", platform(), name);
  if (existsSync(file)) return file;
  throw new Error(
    `this headcount package has no binaries for ${platform()}; on that platform, with a Rust toolchain, run \`node runtime/node/build.mjs\` in a headcount checkout and install the resulting tarball`,
  );
}
