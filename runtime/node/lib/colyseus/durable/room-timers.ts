// Timers that move with their room. They name a method, because a function cannot be saved.
import { createError } from "../../errors.js";
import type { Callback, Delayed, Room } from "./internals/core.js";

type Argument = string | number | boolean | null;

/** The names of an object's methods. Any string is accepted as well, because `keyof` omits private ones. */
type MethodName<Target> =
  | { [Name in keyof Target]: Target[Name] extends (...args: never[]) => unknown ? Name : never }[keyof Target]
  | (string & {});

export type SavedTimer = [remainingMs: number, method: string, ...args: Argument[]];

/** Each room's timers, by the JSON text of their method and arguments. */
const timersByRoom = new WeakMap<object, Map<string, Delayed>>();

/** The rooms that are being restored. Their timers wait until that is complete. */
const suspended = new WeakSet<object>();

/**
 * Calls a method of a room after a delay in milliseconds, also if the room has moved by then. The time of a move does not
 * count. It replaces a timer with the same method and arguments. The arguments must be strings, numbers, booleans or
 * `null`. Throws `BADOPTION` for an invalid argument.
 *
 * ```js
 * setRoomTimer(this, "respawn", 5000, client.sessionId);
 * ```
 */
export function setRoomTimer<Target extends object>(
  room: Target,
  method: MethodName<Target>,
  delay: number,
  ...args: Argument[]
): void {
  const key = keyOf(room, method, args);
  if (!Number.isFinite(delay))
    throw createError("BADOPTION", `the delay of setRoomTimer must be a number of milliseconds, not ${String(delay)}`);
  const timers = timersByRoom.get(room) ?? new Map<string, Delayed>();
  timersByRoom.set(room, timers);
  const fire = (): unknown => {
    timers.delete(key);
    if (!suspended.has(room)) return (room[method as keyof Target] as Callback)(...args);
    setRoomTimer(room, method, 0, ...args);
    return undefined;
  };
  timers.get(key)?.clear();
  timers.set(key, (room as unknown as Room).clock.setTimeout(fire, delay));
}

/** Cancels the timer that `setRoomTimer` has set with this method and these arguments, if there is one. */
export function clearRoomTimer<Target extends object>(
  room: Target,
  method: MethodName<Target>,
  ...args: Argument[]
): void {
  timersByRoom
    .get(room)
    ?.get(keyOf(room, method, args))
    ?.clear();
  timersByRoom.get(room)?.delete(keyOf(room, method, args));
}

function keyOf(room: object, method: unknown, args: unknown[]): string {
  if (typeof (room as Partial<Room> | undefined)?.clock?.setTimeout !== "function")
    throw createError("BADOPTION", "the first argument of a room timer must be the room");
  if (typeof method !== "string" || typeof room[method as keyof object] !== "function") {
    throw createError(
      "BADOPTION",
      `a room timer needs the name of one of the room's methods, but ${room.constructor.name} has no method ${typeof method === "string" ? method : "with that name"}`,
    );
  }
  if (
    !args.every((arg) => arg === null || typeof arg === "string" || typeof arg === "boolean" || Number.isFinite(arg))
  ) {
    throw createError(
      "BADOPTION",
      `the arguments of the timer ${method} must be strings, finite numbers, booleans or null; pass an id in place of an object`,
    );
  }
  return JSON.stringify([method, ...args]);
}

/** @internal */
export function saveTimers(room: Room): SavedTimer[] {
  const pending = [...(timersByRoom.get(room) ?? [])].filter(([, timer]) => timer.active);
  return pending.map(([key, timer]) => [timer.time - timer.elapsedTime, ...(JSON.parse(key) as [string])]);
}

/** @internal Keeps a room's timers from firing, until the returned function is called. */
export function suspendTimers(room: Room): () => void {
  suspended.add(room);
  return () => suspended.delete(room);
}

/** @internal Replaces a room's timers. Throws if it no longer has one of their methods. */
export function restoreTimers(room: Room, saved: SavedTimer[]): void {
  for (const timer of timersByRoom.get(room)?.values() ?? []) timer.clear();
  timersByRoom.delete(room);
  for (const [remaining, method, ...args] of saved) setRoomTimer(room, method, remaining, ...args);
}
