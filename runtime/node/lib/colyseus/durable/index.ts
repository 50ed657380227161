// Durable Colyseus rooms: rooms that move when their process leaves, and resume elsewhere when it dies.
import { createError } from "../../errors.js";
import { HeadcountDriver } from "../driver.js";
import { warn } from "../warnings.js";
import { Host } from "./host.js";
import { HostedRoom, type Restoration, type RoomOwner } from "./hosted-room.js";
import { type MatchMaker, checkVersions, deriveRoomClass, isDevMode, preloadLibrary } from "./internals.js";
import { decodeValue } from "./values.js";

export interface DurableOptions {
  /** The `matchMaker` that your application imports from Colyseus. */
  matchMaker: object;
  /** How often a room that has changed is saved, in milliseconds, from 50 to 60,000. Default 1,000. */
  saveInterval?: number;
  /** How long a seat is held after a move or a lost connection, in milliseconds, from 100 to 86,400,000. Default 30,000. */
  reconnectionTimeout?: number;
  /** How long a move waits for the last messages of slow clients, in milliseconds, from 0 to 60,000. Default 500. */
  handoverTimeout?: number;
}

const RANGES = { saveInterval: [50, 60_000], reconnectionTimeout: [100, 86_400_000], handoverTimeout: [0, 60_000] } as const;

/** How often to check whether Colyseus has been given another driver. */
const SETUP_POLL_MS = 250;

/** Marks durable classes. Their subclasses inherit it. */
const DURABLE = Symbol("durable");

const hostedRooms = new WeakMap<object, HostedRoom>();
const watchedMatchMakers = new WeakSet<MatchMaker>();

/** The room that Colyseus is constructing, which it does synchronously. */
let restoring: Restoration | undefined;

/**
 * Returns a durable subclass of a Colyseus room class. Its rooms are saved, move to another process when theirs shuts
 * down, and resume from their last snapshot when it dies. The server must use a `HeadcountDriver`.
 *
 * ```js
 * import { defineRoom, defineServer, matchMaker } from "colyseus";
 *
 * const rooms = { game: defineRoom(durable(Game, { matchMaker })) };
 * const server = defineServer({ rooms, presence, driver: new HeadcountDriver(presence) });
 * ```
 *
 * Throws `BADOPTION` for an invalid option or an unsupported version of Colyseus. See `docs/durable-rooms.md`.
 */
export function durable<Class extends abstract new (...args: never[]) => object>(roomClass: Class, options: DurableOptions): Class {
  const version = checkVersions(roomClass);
  const { matchMaker, ...settings } = checkOptions(options);
  if (DURABLE in roomClass) throw createError("BADOPTION", `the class ${roomClass.name} is already durable; call durable once for each class`);
  preloadLibrary();
  hostWhenSetUp(matchMaker);
  const derived = deriveRoomClass(roomClass, (room) => {
    // In development mode, Colyseus restores rooms itself.
    if (!isDevMode(matchMaker)) hostedRooms.set(room, new HostedRoom(room, matchMaker, { version, ...settings }, hostOf(matchMaker) ?? NO_HOST, restoring));
    restoring = undefined;
  });
  return Object.assign(derived, { [DURABLE]: true });
}

/**
 * Takes a snapshot of a durable room, and resolves once all reachable nodes have it. Rejects with the outcome
 * `"unconfirmed"` if they have not confirmed it within 500 ms, and with `CLOSED` if the room is not running here.
 *
 * ```js
 * this.state.gold += amount;
 * await saveRoom(this);
 * client.send("deposited", amount);
 * ```
 */
export async function saveRoom(room: object): Promise<void> {
  if (!(DURABLE in room.constructor)) throw createError("BADOPTION", "saveRoom needs a room whose class was passed to durable");
  await hostedRooms.get(room)?.saveAndWait();
}

const NO_DRIVER = "durable rooms need a HeadcountDriver; pass `driver: new HeadcountDriver(presence)` to the server, and pass the server's own matchMaker to durable";

const NO_HOST: RoomOwner = {
  starting: () => Promise.reject(createError("BADOPTION", NO_DRIVER)),
  stopped: () => undefined,
};

/** Starts the host even if no room is ever created here, because it must adopt the rooms of other processes. */
function hostWhenSetUp(matchMaker: MatchMaker): void {
  if (watchedMatchMakers.has(matchMaker)) return;
  watchedMatchMakers.add(matchMaker);
  let checkedDriver: unknown;
  const check = (): void => {
    const { driver, publicAddress } = matchMaker;
    if (driver === checkedDriver || isDevMode(matchMaker)) return;
    checkedDriver = driver;
    if (!hostOf(matchMaker)) warn(NO_DRIVER);
    else if (publicAddress) warn(`clients reconnect to the publicAddress ${publicAddress} even after this process has stopped, so they cannot follow its durable rooms; remove publicAddress, and use forwardWebSockets`);
  };
  matchMaker.onReady?.then(check, () => undefined);
  // Never cleared, because tests set Colyseus up again with a new driver.
  setInterval(check, SETUP_POLL_MS).unref();
}

function hostOf(matchMaker: MatchMaker): Host | undefined {
  const { driver } = matchMaker;
  if (!(driver instanceof HeadcountDriver)) return undefined;
  if (driver.durableRooms instanceof Host) return driver.durableRooms;
  return new Host({
    matchMaker,
    driver,
    names: () => Object.entries(matchMaker.getAllHandlers()).flatMap(([name, { klass }]) => (DURABLE in klass ? [name] : [])),
    restore(restoration) {
      try {
        restoring = restoration;
        return matchMaker.handleCreateRoom(restoration.claim.name, decodeValue(restoration.snapshot.options));
      } finally {
        restoring = undefined;
      }
    },
  });
}

function checkOptions(options: DurableOptions | undefined): { matchMaker: MatchMaker } & Record<keyof typeof RANGES, number> {
  const { matchMaker, saveInterval = 1_000, reconnectionTimeout = 30_000, handoverTimeout = 500, ...others } = options ?? {};
  const [unknown] = Object.keys(others);
  if (unknown !== undefined) throw createError("BADOPTION", `durable has no option \`${unknown}\`; its options are matchMaker, saveInterval, reconnectionTimeout and handoverTimeout`);
  if (typeof (matchMaker as Partial<MatchMaker> | undefined)?.handleCreateRoom !== "function") {
    throw createError("BADOPTION", "durable needs the matchMaker that Colyseus exports, as in durable(MyRoom, { matchMaker })");
  }
  const settings = { saveInterval, reconnectionTimeout, handoverTimeout };
  for (const [name, [min, max]] of Object.entries(RANGES)) {
    const value = settings[name as keyof typeof RANGES];
    if (!Number.isInteger(value) || value < min || value > max) {
      throw createError("BADOPTION", `the option \`${name}\` of durable must be from ${String(min)} to ${String(max)} milliseconds, not ${JSON.stringify(value)}`);
    }
  }
  return { matchMaker: matchMaker as MatchMaker, ...settings };
}
