// The installed Colyseus packages, for the features that rely on their internals.
import { createRequire } from "node:module";

import { type HeadcountError, createError } from "../errors.js";

type Peer = "@colyseus/core" | "@colyseus/schema";

export const INSTALL_PEERS =
  "install @colyseus/core and @colyseus/schema where the server runs, and mark them as external in a bundler";

const load = createRequire(__filename);

/** Returns a package's main file. A linked headcount has no peers of its own, so the application's directory is searched too. */
export function resolvePeer(name: Peer): string {
  try {
    return load.resolve(name, { paths: [__dirname, process.cwd()] });
  } catch {
    throw createError("BADOPTION", `headcount could not find ${name}; ${INSTALL_PEERS}`);
  }
}

/** Loads a package. It may be another copy than the application's, so only its classes and constants are of use. */
export const loadPeer = (name: Peer): unknown => load(resolvePeer(name));

export function peerVersion(name: Peer): string {
  // The schema library does not export its manifest.
  return (load(resolvePeer(name).replace(/[\\/]build[\\/][^\\/]+$/, "/package.json")) as { version: string }).version;
}

/** The error for a package that lacks an internal which headcount uses. */
export function unsupportedBuild(name: Peer, member: string): HeadcountError {
  return createError(
    "BADOPTION",
    `headcount does not support this build of ${name} ${peerVersion(name)}, because its ${member} is missing or has changed; upgrade headcount, or install another version of ${name}`,
  );
}
