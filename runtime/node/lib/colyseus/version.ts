// The installed version of Colyseus. Versions differ in what they expect of a presence and a driver.
//
// It is read from the manifest, because importing Colyseus could load a different copy than the application's.
import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";

import { createError } from "../errors.js";
import { warn } from "./warnings.js";

/** Earlier releases of 0.15 count rooms in a way that keeps a crashed process listed. */
const SUPPORTED = { pattern: /^0\.(15\.(1[4-9]|[2-9]\d)|1[6-8]\.)/, text: "0.15.14 to 0.18" };

/** The version of `@colyseus/core`, unless it is not installed, as when the application bundles it. */
const installed = readVersion();

export const isColyseus15 = installed?.startsWith("0.15.") === true;

/** Whether Colyseus is 0.15 or 0.16, whose listings save themselves and whose shutdown awaits nothing. */
export const isLegacyColyseus = isColyseus15 || installed?.startsWith("0.16.") === true;

let hasWarned = false;

function readVersion(): string | undefined {
  try {
    // A linked package has no peers of its own, so the application's directory is searched too.
    const main = createRequire(__filename).resolve("@colyseus/core", { paths: [__dirname, process.cwd()] });
    // Colyseus 0.16 does not export its manifest.
    for (
      let directory = path.dirname(main);
      directory !== path.dirname(directory);
      directory = path.dirname(directory)
    ) {
      const manifest = path.join(directory, "package.json");
      const { version } = fs.existsSync(manifest)
        ? (JSON.parse(fs.readFileSync(manifest, "utf8")) as { version?: string })
        : {};
      if (version !== undefined) return version;
    }
  } catch {
    // It is not installed.
  }
  return undefined;
}

/** Refuses a version that is known not to work. A newer one than those tested may well work, so it only warns. */
export function checkVersion(): void {
  if (installed === undefined || SUPPORTED.pattern.test(installed)) return;
  const problem = `headcount supports @colyseus/core ${SUPPORTED.text}, but ${installed} is installed`;
  if (/^0\.(\d|1[0-5])\./.test(installed)) throw createError("BADOPTION", `${problem}; upgrade Colyseus`);
  if (!hasWarned) warn(`${problem}; matchmaking may fail, so install a supported version, or upgrade headcount`);
  hasWarned = true;
}

/** For calls that only Colyseus 0.16 and older make. */
export function requireLegacy(): void {
  if (isLegacyColyseus) return;
  const found =
    installed === undefined ? "@colyseus/core is not installed" : `the installed @colyseus/core is ${installed}`;
  throw createError(
    "BADOPTION",
    `the server runs Colyseus 0.16 or older, but ${found}, so headcount cannot adapt to it; install the server's version of @colyseus/core next to headcount, even if a bundle contains it`,
  );
}

/** For a call that Colyseus 0.16 and older make at their start. A game on a later version may make it too. */
export function requireInstalled(): void {
  if (installed === undefined) requireLegacy();
}
