// The settings of a node, in the words of JavaScript.
import { failure, type HeadcountError } from "./mail.js";

/** A time with its unit, such as `"200ms"`, `"10s"` or `"10m"`. */
export type Time = `${number}${"ms" | "s" | "m" | "h"}`;
/** A number of bytes, or a text such as `"64KiB"`, `"1MiB"` or `"2GiB"`. */
export type Bytes = number | `${number}${"KiB" | "MiB" | "GiB"}`;

/** What can be set of a node. `docs/configuration.md` explains each; there they are written with `_`. */
export interface NodeOptions {
  /**
   * Unique among live nodes, and the same after a restart. With a range of ports the port is added. Default: the
   * host's name and the port.
   */
  name?: string;
  /** Nodes of different clusters refuse each other. Default `"headcount"`. */
  cluster?: string;
  /**
   * `ip:port` for UDP and TCP, or a range such as `"127.0.0.1:7946-7955"`, of which the first free port is taken.
   * Default `"127.0.0.1:7946"`.
   */
  listen?: string;
  /** Where other nodes reach this one, when that is elsewhere. Without a port it is that of `listen`. */
  advertise?: string;
  /** Nodes through which this one finds the cluster, as `host:port` or with a range of ports. */
  seeds?: string[];
  /** Keys of the cluster, as `npx headcount keygen` makes them. */
  keys?: string[];
  keysFile?: string;
  keyMode?: "accept" | "send" | "require";
  requireKey?: boolean;
  /** `ip:port` for probes, metrics and the page, or a range. */
  http?: string;
  httpToken?: string;
  joinTimeout?: Time;
  requireJoin?: boolean;
  /** How many nodes belong together. `ready()` waits until more than half of them have met. */
  fleetSize?: number;
  /** Keeps the data on disk, in a folder with the node's name below this directory. */
  dataDir?: string;
  gossipInterval?: Time;
  detectionTime?: Time;
  grace?: Time;
  homeRequires?: "any" | "majority";
  voters?: string[];
  /** Lets the node answer Redis clients: `docs/redis-protocol.md`. */
  resp?: {
    /** `ip:port`, or a range. Without a password it must be of this machine alone. */
    listen?: string;
    unixSocket?: string;
    password?: string;
    /** Each as `"user:password"`. */
    users?: string[];
    tlsCertificate?: string;
    tlsKey?: string;
    maxConnections?: number;
    maxUnreadBytes?: Bytes;
    idleTimeout?: Time;
  };
  limits?: {
    maxKeyBytes?: Bytes;
    maxValueBytes?: Bytes;
    maxArguments?: number;
    maxCommandBytes?: Bytes;
    maxTopicBytes?: Bytes;
    maxMessageBytes?: Bytes;
    maxSubscriptions?: number;
    subscriberQueue?: number;
    maxWatches?: number;
    watcherQueue?: number;
    peerQueueBytes?: Bytes;
    oplogBytes?: Bytes;
    maxMemoryBytes?: Bytes;
    snapshotBytes?: Bytes;
    maxHomedCalls?: number;
    maxBlockedPops?: number;
    maxOpenRequests?: number;
    maxHandledRequests?: number;
    homeWait?: Time;
    maxClockSkew?: Time;
    subscribeWait?: Time;
  };
}

const toSnake = (name: string): string => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const toCamel = (words: string): string => words.replace(/\b[a-z]+(?:_[a-z]+)+\b/g, (name) => name.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase()));

/** As a settings file has them: strings, numbers and lists are written alike in JSON and in TOML. */
export function toToml(options: object, table = ""): string {
  return Object.entries(options)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => {
      const key = `${table}${JSON.stringify(toSnake(name))}`;
      if (value === null || typeof value === "function" || typeof value === "symbol") {
        throw failure("BADOPTION", `the option \`${name}\` is ${value === null ? "null" : `a ${typeof value}`}; leave it out instead`);
      }
      const isTable = typeof value === "object" && !Array.isArray(value);
      return isTable ? toToml(value as object, `${key}.`) : `${key} = ${JSON.stringify(value)}`;
    })
    .join("\n");
}

/** The words of a settings file's error for somebody who has set options. */
export function inOptions(error: HeadcountError): HeadcountError {
  const text = error.message.replace(/^options, line \d+: /, "").replace("there is no setting", "there is no option").replace(/^setting /, "the option ");
  return failure(error.code, toCamel(text));
}
