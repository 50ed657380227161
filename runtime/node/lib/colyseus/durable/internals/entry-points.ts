// Interception of the places at which Colyseus runs a game's code, and at which the game registers code to run later.
import { type Callback, type Room, wrap } from "./core.js";

/** Something that a game has started, and that exists only in this process. */
export type Registration =
  // `isGlobal`: a timer of Node, which continues after its room has moved.
  | { kind: "timeout" | "interval"; isGlobal?: boolean; isPending: () => boolean }
  | { kind: "loop"; method: string }
  | { kind: "handler" | "subscription"; method: string; name: string };

export interface GameRunner {
  /** Whether the room may run game code. */
  mayRun(): boolean;
  /** Whether the room has its state. While it is being restored, it has that of `onCreate`. */
  hasState(): boolean;
  /** Runs code that reacts to a client or to a topic. */
  runHandler<Result>(code: () => Result): Result | undefined;
  /** Runs code that time has triggered. */
  runTimer<Result>(code: () => Result): Result | undefined;
  /** Runs code whose exceptions its caller handles. */
  run<Result>(code: () => Result): Result;
  /** The game has called `api`. */
  registered(registration: Registration, api: Callback): void;
}

const LOOP_METHODS = ["setSimulationInterval", "setTimestep", "setFixedTimestep"] as const;

/** Makes a room run all game code through `runner`. Colyseus must have assigned the room's presence. */
export function interceptEntryPoints(room: Room, runner: GameRunner): void {
  const { clock, onMessageEvents: messages, presence } = room;
  wrap(clock, "tick", (tick) => runner.mayRun() && runner.runTimer(tick));
  wrap(room, "broadcastPatch", (broadcastPatch) => runner.mayRun() && runner.runTimer(broadcastPatch) === true);
  wrap(room, "_onMessage", (onMessage, client, message) => runner.runHandler(() => onMessage(client, message)));
  wrap(room, "_onJoin", (onJoin, ...args) => runner.run(() => onJoin(...args)));
  wrap(room, "_onLeave", (onLeave, ...args) => runner.run(() => onLeave(...args)));
  // After `onDrop`, Colyseus does not catch the exceptions of this hook.
  if (room.onLeave) wrap(room, "onLeave", (onLeave, ...args) => runner.runHandler(() => onLeave(...args)));
  // Colyseus' own version discards the promises of asynchronous handlers. Later releases of 0.18 do not call this, and
  // log the exceptions of handlers themselves.
  messages.emit = (type, ...args) =>
    messages.events[type]?.forEach((handler) => runner.runHandler(() => handler(...args)));

  for (const [name, kind] of [
    ["setTimeout", "timeout"],
    ["setInterval", "interval"],
  ] as const) {
    intercept(clock, name, (set, api, callback, ...rest) => {
      const guarded = function (this: unknown, ...args: unknown[]): unknown {
        return runner.mayRun() && runner.runTimer(() => (callback as Callback).apply(this, args));
      };
      const timer = set(guarded, ...rest) as { active: boolean; paused: boolean };
      runner.registered({ kind, isPending: () => timer.active && (kind === "timeout" || !timer.paused) }, api);
      return timer;
    });
  }
  intercept(clock, "duration", (duration, api, ...args) => {
    const elapsed = duration(...args);
    const timer = clock.delayed.at(-1);
    runner.registered({ kind: "timeout", isPending: () => timer?.active === true }, api);
    return elapsed;
  });
  for (const method of LOOP_METHODS.filter((name) => name in room)) {
    intercept(room, method, (start, api, step, ...rest) => {
      // Nothing would end a loop that an unloaded room starts.
      if (!runner.mayRun()) return;
      start(
        step &&
          ((...args: unknown[]) =>
            runner.hasState() && runner.mayRun() && runner.runTimer(() => (step as Callback)(...args))),
        ...rest,
      );
      runner.registered({ kind: "loop", method }, api);
    });
  }
  for (const method of ["onMessage", "onMessageBytes"] as const) {
    intercept(room, method, (add, api, type, ...rest) => {
      runner.registered({ kind: "handler", method, name: String(type) }, api);
      return add(type, ...rest);
    });
  }

  const subscribers = new WeakMap<Callback, Callback>();
  intercept(presence, "subscribe", (subscribe, api, topic, given) => {
    const callback = given as Callback;
    if (!subscribers.has(callback)) subscribers.set(callback, (...args) => runner.runHandler(() => callback(...args)));
    runner.registered({ kind: "subscription", method: "subscribe", name: String(topic) }, api);
    return subscribe(topic, subscribers.get(callback));
  });
  wrap(presence, "unsubscribe", (unsubscribe, topic, callback) =>
    unsubscribe(topic, callback && (subscribers.get(callback) ?? callback)),
  );
}

/** Like `wrap`, but the wrapper also receives the function that the game has called, to find that call in the stack. */
function intercept<Target extends object>(
  target: Target,
  name: keyof Target,
  wrapper: (original: Callback, api: Callback, ...args: unknown[]) => unknown,
): void {
  const original = (target[name] as Callback).bind(target);
  const api: Callback = (...args) => wrapper(original, api, ...args);
  target[name] = api as Target[keyof Target];
}
