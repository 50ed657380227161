// Durable Colyseus rooms: rooms that move when their process leaves, and resume elsewhere when it dies.
import { createError } from "../../errors.js";
import { HeadcountDriver } from "../driver/index.js";
import { warn } from "../warnings.js";
import { type GameClass, describeClass } from "./game-class.js";
import { Host } from "./host.js";
import { HostedRoom, type Restoration, type RoomOwner, type RoomSettings } from "./hosted-room.js";
import { checkLibraries, checkMatchMaker } from "./internals/check.js";
import { LOBBY_FIELDS, type MatchMaker, deriveRoomClass, isDevMode, isLobbyClass } from "./internals/core.js";
import { decodeValue } from "./snapshot/values.js";
import { setInterval } from "../../timers.js";

export interface DurableOptions {
  /** The `matchMaker` that your application imports from Colyseus. */
  matchMaker: object;
  /**
   * How often a room that has changed is saved, in milliseconds, from 50 to 60,000. Default 1,000.
   *
   * A room with a pending timer counts as changed. A room is also saved before a client receives its reconnection
   * token, and after `onLeave`.
   */
  saveInterval?: number;
  /**
   * How long a seat is held after a move or a lost connection, in milliseconds, from 100 to 86,400,000. Default 30,000.
   *
   * A connection counts as lost with the close code 1006, 1011 to 1014, or 4010, but not with a closed page's 1001. A
   * reconnection closes any earlier connection with the code 4002.
   *
   * The player stays in `clients`, at the same position, until `onDrop` or `onLeave` is called. Without a connection,
   * it is a placeholder, whose `state` is `ClientState.RECONNECTING`:
   *
   * - It keeps its `view`, `auth` and `userData`, and counts once towards `maxClients`.
   * - `leave()` frees its seat, and calls `onLeave`. The player gets neither the queued messages nor your close code;
   *   the reconnection fails with 4003.
   * - Messages from `send` and `broadcast` are queued, and arrive in order after the state. Beyond 256 KiB for a
   *   player, or for the whole room in a move, the oldest are dropped with a warning.
   *
   * With `onDrop` or `leaveOnDrop`, a dropped player leaves `clients` and gets no messages, as without `durable`. To
   * remove that player, call `reject()` on the result of `allowReconnection`.
   *
   * The time limit of the room's own `allowReconnection` takes precedence, wherever the call is. After a move, each
   * seat is still held for at least `reconnectionTimeout`, because its player may have been unable to return meanwhile.
   * That is also the limit of a `"manual"` reconnection. If `onDrop` or `onLeave` awaits the reconnection during a
   * move, that hook is called again in the next process, so the code before the `await` must be safe to repeat. The
   * code after it runs once.
   */
  reconnectionTimeout?: number;
  /**
   * How long a move waits for the last messages of slow clients, in milliseconds, from 0 to 60,000. Default 500. One
   * unresponsive client pauses its room for this long.
   */
  handoverTimeout?: number;
  /**
   * How long a move or a shutdown waits for running hooks such as `onLeave`, in milliseconds, from 0 to 60,000. Default
   * 5,000.
   *
   * A move disconnects the room's clients, waits for the hooks, and saves their changes. A shutdown also waits for the
   * hooks of rooms that have ended. If a hook takes longer, which logs a warning, or if its process crashes:
   *
   * - `onLeave` is not repeated after a timeout: the seat is freed, and the hook's later changes to the state are lost.
   *   After a crash it runs again, unless it had finished and been saved, which takes up to 25 ms.
   * - `onDrop` is not repeated, and the seat is held.
   * - `onJoin` is followed by `onLeave` with the code 4002; after a crash, only if a snapshot has the player. A player
   *   of a matchmade room keeps the seat instead, and `onJoin` runs again.
   * - `onReconnect` runs again at the next reconnection.
   * - `onDispose` is not repeated, and the process exits without it.
   */
  hookTimeout?: number;
  /**
   * Whether a lost connection calls `onLeave` at once, for a room that calls `allowReconnection` there and has no
   * `onDrop`. By default, if its class names that method.
   *
   * Without it, each process delays `onLeave` by `reconnectionTimeout` until it has seen that hook call
   * `allowReconnection`, and then warns. The time limit still counts from the loss of the connection.
   */
  leaveOnDrop?: boolean;
  /**
   * The version of the room's state, `fields` and cache. Raise it to remove or rename a field, or to change its meaning.
   * Default 0.
   *
   * A process keeps the fields that it does not know in its snapshots, unless its version is higher than the snapshot's.
   * A room never runs in a process with a lower version than its snapshot's, so after a rollback it stays locked until
   * the new version runs again.
   */
  snapshotVersion?: number;
  /**
   * The names of the room's own fields to save, and of unsynchronized properties of objects in its state.
   *
   * A saved field replaces the value from `onCreate`, and may hold schema objects that are not in the state, such as
   * undealt cards. If an unlisted field is set only by `onCreate`, such as a random secret, the warning about it comes
   * only at the first move.
   */
  fields?: readonly string[];
  /** The names of fields, handlers and functions whose loss in a move needs no warning. */
  ignore?: readonly string[];
  /**
   * How many rooms with one name a process creates at most. It exceeds that only to adopt rooms for which no other has
   * room.
   *
   * A process that is full or draining runs `onCreate`, and passes the new room to another. If all are full, the
   * creation fails. By default there is no limit.
   */
  capacity?: number;
  /** How many other nodes get a room's periodic snapshots in a cluster of more than three, or `Infinity` for all. Default 2. */
  backupNodes?: number;
  /**
   * Whether running rooms may be moved to even out the load. Default true.
   *
   * Rebalancing skips a room that was joined in the last six seconds, and all rooms of a name that has caused a warning
   * about unsaved state in that process. Without `forwardWebSockets`, it also skips every room that has players.
   */
  rebalance?: boolean;
  /**
   * How long the event loop may be blocked before its rooms move, each at most once, in milliseconds, at least 2,000.
   * By default they stay.
   *
   * The rooms resume from their last snapshots. Each moves only once, because an endless loop in it would block the
   * next process too. Regardless of this option, matchmaking skips a blocked process's rooms within 3 s, and about 5 s
   * later they are also listed as locked, until it responds.
   */
  moveAfterStall?: number;
}

type Options = Omit<RoomSettings, "version" | "gameClass" | "isLobby" | "leaveOnDrop"> & {
  matchMaker: MatchMaker;
  leaveOnDrop: boolean | undefined;
};

const MAX_CAPACITY = 2 ** 32 - 1;

/** A stall is not detected sooner. */
const MIN_STALL_MS = 2_000;

const RANGES = {
  saveInterval: [50, 60_000],
  reconnectionTimeout: [100, 86_400_000],
  handoverTimeout: [0, 60_000],
  hookTimeout: [0, 60_000],
} as const;

/** How often to check whether Colyseus has been given another driver. */
const SETUP_POLL_MS = 250;

/** Holds the settings of a durable class. Its subclasses inherit it. */
const DURABLE = Symbol("durable");

const hostedRooms = new WeakMap<object, HostedRoom>();
const hosts = new WeakMap<HostedRoom, Host>();
const gameClasses = new WeakMap<object, GameClass>();
const drainingMatchMakers = new WeakSet();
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
 * Throws `BADOPTION` for an invalid option or an unsupported version of Colyseus. See
 * `docs/guides/nodejs/durable-rooms.md`.
 *
 * ## What is saved
 *
 * - The state, including each `StateView`, and unsynchronized primitive properties of schema objects.
 * - The room's id, options, listing, lock and settings, and `clock.elapsedTime`. The clock pauses during a move, unless
 *   the room uses `defineInput`, which needs synchronized machine clocks.
 * - Each player's session id, reconnection token, `auth` and `userData`. Anyone with access to the cluster or its files
 *   can read them.
 * - Reserved and held seats, with up to 256 KiB of join options for each room.
 * - The `fields`, the timers of `setRoomTimer`, and the result of `onCacheRoom`.
 *
 * Buffered inputs, the rewind history, views' priority callbacks and custom collection types are not saved.
 *
 * Values may contain `Date`, `Map`, `Set`, `BigInt`, `Uint8Array` and objects of the state. Instances of other classes
 * become plain objects and functions are dropped, with a warning unless the object has `toJSON`. A circular value or
 * another typed array fails the room's creation or its snapshots. A snapshot is limited to `maxValueBytes`. A room that
 * must move while it cannot be saved fails, instead of returning to an older state.
 *
 * ## Moves
 *
 * A room runs only while its process holds its lease, and moves only to a process that defines its name as durable. If
 * its process is killed, it is restored within a second, and if that is paused or its machine fails, after
 * `detectionTime` plus 1 s. Matchmaking requests wait up to 10 s for a moving room.
 *
 * After all processes have stopped at once, each waits up to a minute for missing persistent nodes, whose snapshots may
 * be newer. Meanwhile, `joinOrCreate` skips its rooms, and `joinById` and `client.reconnect` fail.
 *
 * While it reconnects, the SDK rejects `room.request`, and queues only `room.reconnection.maxEnqueuedMessages`
 * messages. With Colyseus 0.18, clients keep their state objects and callbacks, except for array elements that have
 * shifted, so prefer maps. With 0.17, `onRemove` and `onAdd` run for every element, and for a `SetSchema` or
 * `CollectionSchema` sometimes without a move.
 */
export function durable<Class extends abstract new (...args: never[]) => object>(
  roomClass: Class,
  options: DurableOptions,
): Class {
  const version = checkLibraries(roomClass);
  const { matchMaker, ...settings } = { ...checkOptions(options), isLobby: isLobbyClass(roomClass) };
  checkMatchMaker(matchMaker);
  if (DURABLE in roomClass)
    throw createError("BADOPTION", `the class ${roomClass.name} is already durable; call durable once for each class`);
  const builtIn = settings.fields.find((name) => gameClassOf(roomClass).builtInFields.has(name));
  if (builtIn !== undefined)
    throw createError(
      "BADOPTION",
      `the option \`fields\` of durable is for the game's own fields, but ${builtIn} belongs to Colyseus; remove it`,
    );
  if (settings.isLobby)
    Object.assign(settings, {
      fields: [...settings.fields, ...LOBBY_FIELDS.saved],
      ignore: [...settings.ignore, ...LOBBY_FIELDS.rebuilt],
    });
  hostWhenSetUp(matchMaker);
  const derived = deriveRoomClass(roomClass, (room) => {
    const restoration = restoring;
    restoring = undefined;
    // In development mode, Colyseus restores rooms itself.
    if (isDevMode(matchMaker)) return;
    const host = hostOf(matchMaker);
    // The room's class may be a subclass of the durable one.
    const gameClass = gameClassOf(room.constructor);
    const leaveOnDrop = settings.leaveOnDrop ?? gameClass.namesAllowReconnection;
    const hosted = new HostedRoom(
      room,
      matchMaker,
      { version, gameClass, ...settings, leaveOnDrop },
      host ?? NO_HOST,
      restoration,
    );
    hostedRooms.set(room, hosted);
    if (host) hosts.set(hosted, host);
  });
  return Object.assign(derived, { [DURABLE]: settings });
}

/**
 * Takes a snapshot of a durable room, at most one every 25 ms, and resolves once the Raft log has it.
 *
 * ```js
 * this.state.gold += amount;
 * await saveRoom(this);
 * client.send("deposited", amount);
 * ```
 *
 * Rejects with the outcome `"unconfirmed"` after 500 ms: for example during an election, or on the side of a
 * partition that has no leader. Rejects with `CLOSED` if the room is not running here. Neither error rolls the state back.
 */
export async function saveRoom(room: object): Promise<void> {
  if (!(DURABLE in room.constructor))
    throw createError("BADOPTION", "saveRoom needs a room whose class was passed to durable");
  await hostedRooms.get(room)?.saveAndWait();
}

/**
 * Moves a durable room as a deploy does, for tests: it is stopped, and restored from its snapshot in this process.
 * Resolves with the new room object. Its clients reconnect. Rejects if the room cannot be saved or restored.
 *
 * ```js
 * room = await moveRoom(room);
 * assert.equal(room.deck.length, 47);
 * ```
 */
export async function moveRoom<Target extends object>(room: Target): Promise<Target> {
  const hosted = hostedRooms.get(room);
  const host = hosted && hosts.get(hosted);
  if (!host)
    throw createError(
      "BADOPTION",
      "moveRoom needs a room whose class was passed to durable, on a server with a HeadcountDriver and without devMode",
    );
  return (await host.move(hosted)).room as Target;
}

/**
 * Makes other processes run the durable rooms that are created from now on, and resolves once those in this process have
 * ended, except lobbies. They keep running and accept players. Any that remain at the shutdown move as usual.
 *
 * ```js
 * server.onBeforeShutdown(() => Promise.race([drainRooms(matchMaker), setTimeout(600_000)]));
 * ```
 */
export async function drainRooms(matchMaker: object): Promise<void> {
  if (!watchedMatchMakers.has(matchMaker as MatchMaker))
    throw createError("BADOPTION", "drainRooms needs the matchMaker that was passed to durable");
  drainingMatchMakers.add(matchMaker);
  if (!isDevMode(matchMaker as MatchMaker)) await hostOf(matchMaker as MatchMaker)?.drain();
}

/** Returns nothing if the room is not durable. */
export const hostedRoomOf = (room: object): HostedRoom | undefined => hostedRooms.get(room);

export const isDraining = (matchMaker: object): boolean => drainingMatchMakers.has(matchMaker);

function gameClassOf(roomClass: object): GameClass {
  const gameClass = gameClasses.get(roomClass) ?? describeClass(roomClass);
  gameClasses.set(roomClass, gameClass);
  return gameClass;
}

const NO_DRIVER =
  "durable rooms need a HeadcountDriver; pass `driver: new HeadcountDriver(presence)` to the server, and pass the server's own matchMaker to durable";

const NO_HOST: RoomOwner = {
  isForwarding: false,
  starting: () => Promise.reject(createError("BADOPTION", NO_DRIVER)),
  stopped: () => undefined,
  shuttingDown: () => undefined,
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
    else if (publicAddress)
      warn(
        `clients reconnect to the publicAddress ${publicAddress} even after this process has stopped, so they cannot follow its durable rooms; remove publicAddress, and use forwardWebSockets`,
      );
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
    definitions: () =>
      new Map(
        Object.entries(matchMaker.getAllHandlers()).flatMap(([name, { klass }]) =>
          DURABLE in klass ? [[name, klass[DURABLE] as RoomSettings]] : [],
        ),
      ),
    restore(name, restoration) {
      try {
        restoring = restoration;
        return matchMaker.handleCreateRoom(name, decodeValue(restoration.snapshot.options));
      } finally {
        restoring = undefined;
      }
    },
  });
}

function checkOptions(options: DurableOptions | undefined): Options {
  const {
    matchMaker,
    saveInterval = 1_000,
    reconnectionTimeout = 30_000,
    handoverTimeout = 500,
    hookTimeout = 5_000,
    leaveOnDrop,
    fields = [],
    ignore = [],
    capacity = Infinity,
    backupNodes = 2,
    snapshotVersion = 0,
    rebalance = true,
    moveAfterStall,
    ...others
  } = options ?? {};
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw createError(
      "BADOPTION",
      `durable has no option \`${unknown}\`; its options are matchMaker, saveInterval, reconnectionTimeout, handoverTimeout, hookTimeout, leaveOnDrop, fields, ignore, capacity, backupNodes, snapshotVersion, rebalance and moveAfterStall`,
    );
  if (typeof (matchMaker as Partial<MatchMaker> | undefined)?.handleCreateRoom !== "function") {
    throw createError(
      "BADOPTION",
      "durable needs the matchMaker that Colyseus exports, as in durable(MyRoom, { matchMaker })",
    );
  }
  const settings = { saveInterval, reconnectionTimeout, handoverTimeout, hookTimeout };
  for (const [name, [min, max]] of Object.entries(RANGES)) {
    const value = settings[name as keyof typeof RANGES];
    if (!Number.isInteger(value) || value < min || value > max) {
      throw createError(
        "BADOPTION",
        `the option \`${name}\` of durable must be from ${String(min)} to ${String(max)} milliseconds, not ${JSON.stringify(value)}`,
      );
    }
  }
  const refuse = (name: string, requirement: string): never => {
    throw createError("BADOPTION", `the option \`${name}\` of durable must be ${requirement}`);
  };
  for (const [name, list] of Object.entries({ fields, ignore }))
    if (!Array.isArray(list) || list.some((each) => typeof each !== "string")) refuse(name, "an array of names");
  if (fields.some((name) => name.startsWith("#")))
    refuse("fields", "without private #fields, which only onCacheRoom can read");
  if (capacity !== Infinity && !(Number.isInteger(capacity) && capacity >= 0 && capacity <= MAX_CAPACITY))
    refuse("capacity", `a number of rooms, not ${JSON.stringify(capacity)}`);
  if (!(Number.isInteger(snapshotVersion) && snapshotVersion >= 0 && snapshotVersion <= MAX_CAPACITY))
    refuse("snapshotVersion", `an integer from 0, not ${JSON.stringify(snapshotVersion)}`);
  if (backupNodes !== Infinity && !(Number.isInteger(backupNodes) && backupNodes >= 1))
    refuse("backupNodes", `at least 1, or Infinity, not ${JSON.stringify(backupNodes)}`);
  for (const [name, value] of Object.entries({ rebalance, leaveOnDrop }))
    if (value !== undefined && typeof value !== "boolean") refuse(name, "true or false");
  if (moveAfterStall !== undefined && !(Number.isSafeInteger(moveAfterStall) && moveAfterStall >= MIN_STALL_MS))
    refuse("moveAfterStall", `at least ${String(MIN_STALL_MS)} milliseconds, not ${JSON.stringify(moveAfterStall)}`);
  return {
    matchMaker: matchMaker as MatchMaker,
    ...settings,
    fields,
    ignore,
    capacity: capacity === Infinity ? undefined : capacity,
    backupNodes: Math.min(backupNodes, MAX_CAPACITY),
    snapshotVersion,
    rebalance,
    leaveOnDrop,
    moveAfterStall,
  };
}
