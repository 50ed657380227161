// Supervision of a room's code, so that its exceptions affect no other room.
//
// An exception in a handler is logged: the message is not delivered again, and one client must not disturb the others.
// One in a timer would recur, so the room restarts from its last snapshot. Any other one ends the process as usual, and
// is recorded against the room in whose asynchronous context it was thrown.
import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { inspect } from "node:util";

import { warnRarely } from "../warnings.js";
import type { Callback, Room } from "./internals/core.js";
import type { GameRunner, Registration } from "./internals/entry-points.js";
import { performance } from "../../timers.js";

/** A process that ends this soon after an uncaught exception is taken to have ended because of it. */
const BLAME_TIMEOUT_MS = 60_000;

export interface Supervised extends Pick<GameRunner, "mayRun" | "hasState" | "registered"> {
  readonly room: Room;
  /** A timer has thrown. */
  threw(error: string): void;
  /** An exception of the room is ending the process. */
  crashed(error: string, isExiting: boolean): void;
}

/** The members of a `Timeout` of Node that tell its kind, and whether it has ended. */
interface NodeTimer {
  _repeat: number | null;
  _destroyed: boolean;
}

const current = new AsyncLocalStorage<Supervisor | undefined>();

/** The last uncaught exception of each room that has thrown one. */
const uncaught = new Map<Supervisor, { error: string; thrownAt: number }>();

let isWatchingProcess = false;

/** Runs code for which no room is responsible, such as a timer that rooms share. */
export const outsideRooms = <Result>(code: () => Result): Result => current.run(undefined, code);

/** The process is ending. Records that against the rooms that are the cause, including those that have stopped since. */
export function reportCrashes(isExiting: boolean): void {
  for (const supervisor of uncaught.keys()) supervisor.reportCrash(isExiting);
}

export class Supervisor implements GameRunner {
  readonly #hosted: Supervised;

  constructor(hosted: Supervised) {
    this.#hosted = hosted;
    if (!isWatchingProcess) watchProcess();
  }

  get hasUncaughtException(): boolean {
    return performance.now() - (uncaught.get(this)?.thrownAt ?? -Infinity) < BLAME_TIMEOUT_MS;
  }

  mayRun(): boolean {
    return this.#hosted.mayRun();
  }

  hasState(): boolean {
    return this.#hosted.hasState();
  }

  registered(registration: Registration, api: Callback): void {
    this.#hosted.registered(registration, api);
  }

  run<Result>(code: () => Result): Result {
    return current.run(this, code);
  }

  runHandler<Result>(code: () => Result): Result | undefined {
    return this.#guard(code, this.#onHandlerError);
  }

  runTimer<Result>(code: () => Result): Result | undefined {
    return this.#guard(code, this.#onTimerError);
  }

  #guard<Result>(code: () => Result, onError: (error: unknown) => undefined): Result | undefined {
    try {
      const result = this.run(code);
      return result instanceof Promise ? (result.catch(onError) as Result) : result;
    } catch (error) {
      onError(error);
      return undefined;
    }
  }

  readonly #onHandlerError = (error: unknown): undefined => {
    const { roomId, roomName } = this.#hosted.room;
    warnRarely(
      `handler ${roomName}`,
      `a handler of the room ${roomId} threw, and the room continues: ${inspect(error)}`,
    );
  };

  readonly #onTimerError = (error: unknown): undefined => {
    const { roomId, roomName } = this.#hosted.room;
    warnRarely(
      `timer ${roomName}`,
      `a timer of the room ${roomId} threw, so the room returns to its last snapshot: ${inspect(error)}`,
    );
    this.#hosted.threw(summarize(error));
  };

  reportCrash(isExiting: boolean): void {
    const { error } = (this.hasUncaughtException && uncaught.get(this)) || {};
    uncaught.delete(this);
    if (error !== undefined) this.#hosted.crashed(error, isExiting);
  }
}

function watchProcess(): void {
  isWatchingProcess = true;
  // The application may handle the exception and continue, so it counts only once the process ends.
  process.on("uncaughtExceptionMonitor", (error) => {
    const supervisor = current.getStore();
    for (const earlier of uncaught.keys()) if (!earlier.hasUncaughtException) uncaught.delete(earlier);
    if (supervisor) uncaught.set(supervisor, { error: summarize(error), thrownAt: performance.now() });
  });
  // Before the listener that stops the node.
  process.prependListener("exit", () => reportCrashes(true));
  const init = (_id: number, type: string, _trigger: number, resource: object): void => {
    if (type !== "Timeout") return;
    const timer = resource as NodeTimer;
    current
      .getStore()
      ?.registered(
        { kind: timer._repeat === null ? "timeout" : "interval", isGlobal: true, isPending: () => !timer._destroyed },
        init as Callback,
      );
  };
  createHook({ init }).enable();
}

function summarize(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : inspect(error);
}
