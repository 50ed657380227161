// Detection of what a room would lose in a move, so that a developer learns of it at the first run.
//
// A restored room has what `onCreate` builds, plus its snapshot. So it would lose each field that has changed since
// `onCreate`, and each timer, loop or handler that began later, unless the snapshot or the room's hooks deal with it.
import { warn } from "../warnings.js";
import { type CallSite, findCallSite } from "./call-site.js";
import { isPlainData, isUnsynchronizedObject } from "./snapshot/fields.js";
import type { UnknownFields } from "./snapshot/unknown/index.js";
import { NOTHING, fingerprint } from "./fingerprint.js";
import type { GameClass } from "./game-class.js";
import type { Callback, Room } from "./internals/core.js";
import type { Registration } from "./internals/entry-points.js";
import type { RoomAdapter } from "./internals/room-adapter.js";
import { outsideRooms } from "./supervisor.js";
import { clearInterval, performance, setInterval } from "../../timers.js";

/** The rooms take turns in being checked, for this long in each interval. */
const CHECK_INTERVAL_MS = 250;
const CHECK_TIME_MS = 1;

/** How many of a room's registrations are examined between two checks. Each needs a stack trace. */
const MAX_EXAMINED_CALLS = 100;

/** How many names are reported for each room name. Those of handlers and topics may contain ids. */
const MAX_REPORTED_NAMES = 100;

/** The documented properties of a client. Those that begin with `_` or `~` are Colyseus' too. */
const CLIENT_PROPERTIES = new Set([
  "id",
  "sessionId",
  "reconnectionToken",
  "state",
  "ref",
  "auth",
  "userData",
  "view",
  "enqueueRaw",
  "raw",
  "leave",
]);

const REMEDIES = {
  field: (names: string[]) =>
    `the fields ${names.join(", ")}: add \`fields: ${JSON.stringify([...new Set(names.map((name) => name.split(".").at(-1)))])}\` to the options of durable, or return them from onCacheRoom`,
  object: (names: string[]) =>
    `the fields ${names.join(", ")}, which are not plain data: rebuild them in onRestoreRoom`,
  privateField: (names: string[]) =>
    `the private fields ${names.join(", ")}, if they change: return them from onCacheRoom, and assign them in onRestoreRoom`,
  clientProperty: (names: string[]) => `the properties ${names.join(", ")}: keep them in client.userData`,
  undecodable: (names: string[]) =>
    `the objects in ${names.join(", ")}, because clients of @colyseus/schema 4 cannot decode a set or a collection of objects: use a map or an array`,
  timer: (names: string[]) =>
    `the timers set in ${names.join(", ")}: use setRoomTimer(this, "method", delay), or set them again in onRestoreRoom`,
  stoppedInterval: (names: string[]) =>
    `the end of the intervals set in ${names.join(", ")}, which onCreate starts again: use setRoomTimer, or stop them again in onRestoreRoom`,
  globalInterval: (names: string[]) =>
    `the intervals set in ${names.join(", ")}, which keep running in the old process: use this.clock.setInterval, or clear them in onUnloadRoom`,
  loop: (names: string[]) =>
    `the game loop that ${names.join(", ")} starts or stops: start it in onCreate, or again in onRestoreRoom`,
  handler: (names: string[]) =>
    `the onMessage handlers ${names.join(", ")}: add them in onCreate, or again in onRestoreRoom`,
  subscription: (names: string[]) =>
    `the presence subscriptions ${names.join(", ")}: subscribe in onCreate, or again in onRestoreRoom`,
};

type LossKind = keyof typeof REMEDIES;

export interface LossOptions {
  gameClass: GameClass;
  /** The names of the properties that are saved. */
  fields: readonly string[];
  /** The names that are not to be reported. */
  ignore: readonly string[];
}

/** By room name, what has been reported. */
const reported = new Map<string, Set<string>>();

/** The detectors of running rooms, in the order in which they are checked next. */
const queue = new Set<LossDetector>();
let timer: NodeJS.Timeout | undefined;

export class LossDetector {
  /** By name, the fingerprints that the unsaved fields had after `onCreate`. */
  createdWith: Record<string, number> = {};
  /** The properties in this are saved although `fields` does not list them. */
  unknown: UnknownFields | undefined;
  readonly #room: Room;
  readonly #adapter: RoomAdapter;
  readonly #options: LossOptions;
  #phase: "creating" | "restoring" | "running" | "stopped" = "creating";
  #expected: Record<string, number> = {};
  /** The timers that `onCreate` has set. Afterwards, only its intervals that are still running. */
  #initialTimers: [registration: Extract<Registration, { isPending: unknown }>, site: CallSite][] = [];
  readonly #found = new Map<LossKind, Set<string>>();
  #examinedCalls = 0;

  constructor(room: Room, adapter: RoomAdapter, options: LossOptions) {
    this.#room = room;
    this.#adapter = adapter;
    this.#options = options;
  }

  /** Whether any room with this one's name has been found to lose something. */
  get isLossy(): boolean {
    this.#check();
    return reported.has(this.#room.roomName);
  }

  /** `onCreate` has returned. `before` is the `createdWith` of the room's previous run, if it had one. */
  created(before: Record<string, number> | undefined): void {
    this.#phase = "restoring";
    this.createdWith = this.#fingerprints();
    // Such as a random secret, which never changes within one run.
    for (const [name, value] of Object.entries(before ?? {}))
      if (name in this.createdWith && this.createdWith[name] !== value)
        this.#noteField(name, Reflect.get(this.#room, name));
    for (const name of this.#options.gameClass.privateFields)
      if (!this.#isHandled(name)) this.#note("privateField", name);
    for (const name of this.#adapter.trackedState()?.undecodableFields ?? [])
      if (!this.#options.ignore.includes(name)) this.#note("undecodable", name);
    const pending = this.#initialTimers.filter(([{ isPending }]) => isPending());
    for (const [{ kind, isGlobal }, site] of pending) {
      // A timeout would start again from zero, and an interval only loses its phase.
      if (kind === "timeout") this.#noteCall("timer", site);
      else if (isGlobal && !this.#room.onUnloadRoom) this.#noteCall("globalInterval", site);
    }
    this.#initialTimers = this.#options.gameClass.stopsTimersOnRestore
      ? []
      : pending.filter(([{ kind }]) => kind === "interval");
  }

  /** The room is complete, with its snapshot if it has one. */
  start(isRestored: boolean): void {
    if (this.#phase === "stopped") return;
    this.#phase = "running";
    this.#expected = isRestored ? this.#fingerprints() : this.createdWith;
    queue.add(this);
    timer ??= outsideRooms(() => setInterval(() => LossDetector.#checkNext(), CHECK_INTERVAL_MS).unref());
  }

  /** A room that has ended may have stopped its timers for that reason. */
  stop(hasEnded: boolean): void {
    if (hasEnded) this.#initialTimers = [];
    this.#check();
    this.#phase = "stopped";
    queue.delete(this);
    if (queue.size > 0) return;
    clearInterval(timer);
    timer = undefined;
  }

  registered(registration: Registration, api: Callback): void {
    const isTimer = "isPending" in registration;
    const isRelevant = this.#phase === "running" || (this.#phase === "creating" && isTimer);
    const site = isRelevant && this.#examinedCalls++ < MAX_EXAMINED_CALLS ? findCallSite(api) : undefined;
    if (!site) return;
    if (isTimer && this.#phase === "creating") this.#initialTimers.push([registration, site]);
    else if (isTimer) this.#noteCall("timer", site);
    else if (!this.#options.gameClass.restoredProperties.has(registration.method))
      this.#noteCall(registration.kind, site, "name" in registration ? registration.name : undefined);
  }

  static #checkNext(): void {
    const deadline = performance.now() + CHECK_TIME_MS;
    for (let count = queue.size; count > 0 && performance.now() < deadline; count--) {
      const detector = queue.values().next().value as LossDetector;
      queue.delete(detector);
      queue.add(detector);
      detector.#check();
    }
  }

  #check(): void {
    if (this.#phase !== "running") return;
    const { gameClass, fields, ignore } = this.#options;
    this.#examinedCalls = 0;
    for (const [name, value] of Object.entries(this.#fingerprints()))
      if (value !== (this.#expected[name] ?? NOTHING)) this.#noteField(name, Reflect.get(this.#room, name));
    for (const [{ isPending }, site] of this.#initialTimers) if (!isPending()) this.#noteCall("stoppedInterval", site);
    const state = this.#adapter.trackedState();
    for (const ref of state?.refs() ?? []) {
      for (const name of Symbol.iterator in ref ? [] : Object.keys(ref)) {
        const isUnsaved =
          isUnsynchronizedObject(ref, name) &&
          !fields.includes(name) &&
          !this.unknown?.unlistedOf(ref)?.has(name) &&
          !ignore.includes(name) &&
          !gameClass.handledProperties.has(name);
        if (isUnsaved && fingerprint(ref[name], this.#room, state) !== NOTHING)
          this.#noteField(`${ref.constructor.name}.${name}`, ref[name]);
      }
    }
    for (const client of this.#room.clients) {
      for (const name of Object.keys(client))
        if (!CLIENT_PROPERTIES.has(name) && !/^[_~]/.test(name) && !ignore.includes(name))
          this.#note("clientProperty", `client.${name}`);
    }
    this.#report();
  }

  #fingerprints(): Record<string, number> {
    const room = this.#room;
    const state = this.#adapter.trackedState();
    const isWatched = (name: string): boolean =>
      !this.#options.gameClass.builtInFields.has(name) && !this.#isHandled(name);
    const valueOf = (name: string): unknown => Object.getOwnPropertyDescriptor(room, name)?.value;
    const names = Object.keys(room).filter((name) => typeof valueOf(name) !== "function" && isWatched(name));
    return Object.fromEntries(names.map((name) => [name, fingerprint(valueOf(name), room, state)]));
  }

  #isHandled(name: string): boolean {
    const { gameClass, fields, ignore } = this.#options;
    return fields.includes(name) || ignore.includes(name) || gameClass.handledMembers.has(name);
  }

  #noteField(name: string, value: unknown): void {
    const isReported = ["field", "object"].some((kind) => reported.get(this.#room.roomName)?.has(`${kind} ${name}`));
    if (!isReported) this.#note(isPlainData(value) ? "field" : "object", name);
  }

  /** `onRestoreRoom` repeats the call if it calls the same method. */
  #noteCall(kind: LossKind, { caller, place }: CallSite, name?: string): void {
    const { gameClass, ignore } = this.#options;
    if (
      (caller && gameClass.restoredProperties.has(caller)) ||
      [caller, place, name].some((each) => each && ignore.includes(each))
    )
      return;
    this.#note(kind, name === undefined ? (caller ? `${caller} (${place})` : place) : JSON.stringify(name));
  }

  #note(kind: LossKind, name: string): void {
    const names = reported.get(this.#room.roomName) ?? new Set<string>();
    reported.set(this.#room.roomName, names);
    if (names.size < MAX_REPORTED_NAMES && names.size < names.add(`${kind} ${name}`).size)
      this.#found.set(kind, (this.#found.get(kind) ?? new Set<string>()).add(name));
  }

  #report(): void {
    if (this.#found.size === 0) return;
    const lines = [...this.#found].map(([kind, names]) => `  - ${REMEDIES[kind]([...names])}\n`);
    this.#found.clear();
    warn(
      `the durable room "${this.#room.roomName}" loses these at a deploy or a crash:\n${lines.join("")}  To accept a loss, list its name in the option \`ignore\` of durable.`,
    );
  }
}
