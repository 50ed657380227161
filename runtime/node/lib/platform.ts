// Locates the binaries for this platform.
import "./bundle-check.js";

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";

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

/**
 * Returns the path of a platform's native module. File tracers, such as that of Next.js, copy the module only because
 * this one call spells out its path. The platform is a parameter, because Turbopack evaluates `platform()` wrongly.
 */
export function nativeModulePath(name: string): string {
  return requireBinary(join(__dirname, "..", "native", name, "headcount.node"));
}

/** Returns the path of a binary for this platform, or throws if the package does not include it. */
export function requireBinary(file: string): string {
  if (existsSync(file)) return file;
  throw new Error(
    `this headcount package has no binaries for ${platform()}; on that platform, with a Rust toolchain, run \`node runtime/node/build.mjs\` in a headcount checkout and install the resulting tarball`,
  );
}
