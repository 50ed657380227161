// The options of a test cluster's nodes: those of the server's code, below the test's, below the cluster's own.
import { createError } from "../errors.js";
import { type PlainOptions, readOptions } from "../option-values.js";
import { type NodeOptions, selectsRedis } from "../options.js";

/** These say which cluster a node belongs to, and where its data is. The relays cannot read encrypted traffic. */
export const RESERVED_OPTIONS = [
  "name",
  "cluster",
  "listen",
  "advertise",
  "seeds",
  "joinTimeout",
  "requireJoin",
  "clusterSize",
  "keys",
  "keysFile",
  "keyMode",
  "dataDir",
  "saveOnLeave",
  "backend",
  "redis",
  "fromEnv",
] as const;

/** A fault is noticed in a second, and the stalls of a busy machine are still far shorter. */
const SHORT_TIMEOUTS = { gossipInterval: "100ms", detectionTime: "1s" } as const;

/** A node's place in a test cluster. It is plain JSON, because a server gets it in a variable. */
export interface Placement {
  name: string;
  cluster: string;
  listen: string;
  advertise: string;
  seeds: string[];
  /** It is used if the cluster is persistent, or the server has a `dataDir`. */
  dataDir: string | undefined;
  isPersistent: boolean;
  /** The test's options. */
  options: PlainOptions;
}

/** Combines a placement with the options that a server has passed to `Node.start`. */
export function placedOptions(placement: Placement, serverOptions: NodeOptions = {}): NodeOptions {
  const { options, dataDir, isPersistent, ...identity } = placement;
  const own = readOptions("Node.start", serverOptions);
  if (selectsRedis({ ...own, fromEnv: false }))
    throw createError(
      "UNSUPPORTED",
      "a test cluster cannot run a server whose `backend` is Redis; make the server omit that option in tests",
    );
  // The server's voters have other names than the test's nodes.
  const dropped: readonly string[] = [...RESERVED_OPTIONS, "voters"];
  const kept = Object.fromEntries(Object.entries(own).filter(([name]) => !dropped.includes(name)));
  const overrides = options as NodeOptions;
  const table = (name: "limits" | "resp"): NodeOptions =>
    own[name] && overrides[name] ? { [name]: { ...readOptions("Node.start", own[name]), ...overrides[name] } } : {};
  return {
    ...kept,
    ...SHORT_TIMEOUTS,
    // All servers would bind the same port.
    ...(own.http !== undefined && { http: "127.0.0.1:0" }),
    ...overrides,
    ...table("limits"),
    ...table("resp"),
    ...identity,
    ...(dataDir !== undefined && (isPersistent || own.dataDir !== undefined) && { dataDir }),
    // A node must never found a second cluster because its seed was slow.
    joinTimeout: "10m",
    saveOnLeave: false,
    fromEnv: false,
  };
}
