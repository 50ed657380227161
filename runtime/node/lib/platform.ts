// Locates the binaries for this platform.
import "./bundle-check.js";

import { existsSync, readFileSync, readdirSync } from "node:fs";
import { dirname, join } from "node:path";

/**
 * Lists the libraries loaded into this process. Node's diagnostic report does too, but it first resolves the host names
 * of all open connections.
 */
const MEMORY_MAPS = "/proc/self/maps";

const isMusl = (): boolean =>
  process.platform === "linux" && existsSync(MEMORY_MAPS) && readFileSync(MEMORY_MAPS, "latin1").includes("/ld-musl-");

const BUILD_HERE =
  "install a package that was built for this platform, which `node runtime/node/build.mjs` makes in a headcount checkout, with a Rust toolchain";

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

/** Adds the remedy to the loader's error for a module that another system has built, for example with a newer glibc. */
export function explainLoadFailure(cause: unknown): Error {
  return new Error(`could not load headcount's native module: ${(cause as Error).message}; ${BUILD_HERE}`, { cause });
}

/** Returns the path of a binary for this platform, or throws if the package does not include it. */
export function requireBinary(file: string): string {
  if (existsSync(file)) return file;
  const directory = dirname(dirname(file));
  const others = existsSync(directory) ? readdirSync(directory).filter((name) => name !== platform()) : [];
  if (others.length === 0)
    throw new Error(
      `headcount's file ${file} is missing; ship the whole package, with its folder \`native\`, or install it where the server runs`,
    );
  throw new Error(
    `this headcount package has no binaries for ${platform()}, only for ${others.join(", ")}; ${BUILD_HERE}`,
  );
}
