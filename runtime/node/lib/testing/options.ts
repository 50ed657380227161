// The options of a test cluster, and their checks.
import { statSync } from "node:fs";
import { resolve } from "node:path";

import { createError } from "../errors.js";
import { type PlainOptions, readOptions, toPlain } from "../option-values.js";
import type { NodeOptions, Path } from "../options.js";
import { RESERVED_OPTIONS } from "./node-options.js";

/** A node's options, without those that the test cluster sets. */
export type TestNodeOptions = Omit<NodeOptions, (typeof RESERVED_OPTIONS)[number]>;

export interface WaitOptions {
  /** Ends the wait, which then rejects with the signal's reason. The fault stays in effect. */
  signal?: AbortSignal;
}

export interface TestServerOptions {
  /** The server's main file. A relative path starts at the working directory. */
  file: Path;
  /** The number of processes. Default 2. */
  count?: number;
  /** Its arguments, or a function of its port that returns them. */
  args?: (string | number)[] | ((port: number) => (string | number)[]);
  /** Variables in addition to `process.env` and `PORT`, or a function of its port that returns them. */
  env?: Record<string, string | number> | ((port: number) => Record<string, string | number>);
  /** Options of Node.js, such as `["--import", "tsx"]`. */
  execArgv?: string[];
  /** Whether the start waits until the server accepts connections on its port. Default `true`. */
  listens?: boolean;
}

export interface TestClusterOptions {
  /** The number of nodes in the test's own process. Default 3, or 0 with `servers`. */
  nodes?: number;
  /** Your server, of which each process starts one node. */
  servers?: TestServerOptions;
  /** Options for all nodes. They override those in the server's code. */
  options?: TestNodeOptions;
  /** Gives each node a temporary `dataDir`. A server that sets its own gets one in any case. Default `false`. */
  persistent?: boolean;
  /** How long each member's start and each fault may take, in milliseconds. Default 30,000. */
  timeout?: number;
  /** Stops the cluster, also during its start. */
  signal?: AbortSignal;
}

/** Checked options, with their defaults. */
export interface ClusterPlan {
  nodes: number;
  servers: ServerPlan[];
  options: PlainOptions;
  isPersistent: boolean;
  timeout: number;
  signal: AbortSignal | undefined;
}

export interface ServerPlan {
  file: string;
  args(port: number): string[];
  env(port: number): Record<string, string>;
  execArgv: string[];
  listens: boolean;
}

/** Every pair of nodes costs this process four sockets, and all share the machine's cores. */
const MAX_MEMBERS = 16;
/** The longest delay of a timer. */
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

const badOption = (name: string, rule: string): Error => createError("BADOPTION", `the option \`${name}\` ${rule}`);

export function planCluster(given: TestClusterOptions): ClusterPlan {
  const known = ["nodes", "servers", "options", "persistent", "timeout", "signal"] as const;
  const { nodes, servers, options = {}, persistent, timeout, signal } = readKnown("TestCluster.start", given, known);
  const plan = {
    nodes: checkInteger("nodes", nodes, 0, MAX_MEMBERS) ?? (servers === undefined ? 3 : 0),
    servers: servers === undefined ? [] : planServers(servers),
    options: checkNodeOptions(options),
    isPersistent: checkBoolean("persistent", persistent) ?? false,
    timeout: checkTimeout(timeout) ?? 30_000,
    signal: checkSignal(signal),
  };
  const size = plan.nodes + plan.servers.length;
  if (size >= 1 && size <= MAX_MEMBERS) return plan;
  throw createError(
    "BADOPTION",
    `a test cluster has 1 to ${String(MAX_MEMBERS)} nodes and servers, not ${String(size)}`,
  );
}

function planServers(given: TestServerOptions): ServerPlan[] {
  const known = ["file", "count", "args", "env", "execArgv", "listens"] as const;
  const { file, count, args = [], env = {}, execArgv = [], listens } = readKnown("the option `servers`", given, known);
  const plan: ServerPlan = {
    file: checkFile(file),
    args: (port) => checkList("servers.args", typeof args === "function" ? args(port) : args),
    env: (port) => checkVariables(typeof env === "function" ? env(port) : env),
    execArgv: checkList("servers.execArgv", execArgv),
    listens: checkBoolean("servers.listens", listens) ?? true,
  };
  return Array.from({ length: checkInteger("servers.count", count, 1, MAX_MEMBERS) ?? 2 }, () => plan);
}

function checkNodeOptions(given: TestNodeOptions): PlainOptions {
  const options = toPlain(readOptions("the option `options`", given));
  const reserved = RESERVED_OPTIONS.find((name) => name in options);
  if (reserved === undefined) return options;
  const remedy = reserved === "dataDir" ? "pass `persistent: true` instead" : "remove it";
  throw badOption(`options.${reserved}`, `is set by the test cluster; ${remedy}`);
}

function checkFile(given: unknown): string {
  const { file } = toPlain({ file: given }, "servers.");
  if (typeof file !== "string") throw badOption("servers.file", "must be the path or the file URL of your server");
  const path = resolve(file);
  if (statSync(path, { throwIfNoEntry: false })?.isFile()) return path;
  throw badOption("servers.file", `names ${path}, which is not a file`);
}

const isText = (value: unknown): value is string | number => typeof value === "string" || Number.isFinite(value);

function checkList(name: string, list: unknown): string[] {
  if (Array.isArray(list) && list.every(isText)) return list.map(String);
  throw badOption(name, "must be an array of strings and numbers");
}

/** Whether a variable configures a node. A test's nodes ignore these, because they may describe a real cluster. */
export const isSettingVariable = (name: string): boolean => name.startsWith("HEADCOUNT_") && name !== "HEADCOUNT_LOG";

function checkVariables(given: Record<string, unknown>): Record<string, string> {
  const variables = Object.entries(readOptions("the option `servers.env`", given)).map(([name, value]) => {
    if (isSettingVariable(name))
      throw badOption("servers.env", `has ${name}, which a test cluster ignores; pass the setting in \`options\``);
    if (!isText(value)) throw badOption(`servers.env.${name}`, "must be a string or a number");
    return [name, String(value)] as const;
  });
  return Object.fromEntries(variables);
}

/** Reads an object of options, and refuses those that are not `known`. */
export function readKnown<Options extends object>(
  user: string,
  given: Options,
  known: readonly (keyof Options & string)[],
): Options {
  const options = readOptions(user, given);
  const unknown = Object.keys(options).find((name) => !(known as readonly string[]).includes(name));
  if (unknown === undefined) return options;
  throw createError("BADOPTION", `${user} has no option \`${unknown}\`; it takes ${known.join(", ")}`);
}

function checkInteger(name: string, value: number | undefined, min: number, max: number): number | undefined {
  if (value === undefined || (Number.isInteger(value) && value >= min && value <= max)) return value;
  throw badOption(name, `must be an integer from ${String(min)} to ${String(max)}`);
}

function checkBoolean(name: string, value: unknown): boolean | undefined {
  if (value === undefined || typeof value === "boolean") return value;
  throw badOption(name, "must be true or false");
}

export const checkTimeout = (value: number | undefined): number | undefined =>
  checkInteger("timeout", value, 1, MAX_TIMEOUT_MS);

export function checkSignal(signal: AbortSignal | undefined): AbortSignal | undefined {
  if (signal === undefined || typeof (signal as Partial<AbortSignal> | null)?.throwIfAborted === "function")
    return signal;
  throw badOption("signal", "must be an AbortSignal");
}
