// An assertion for eventually consistent reads.
import { inspect, isDeepStrictEqual } from "node:util";

import { createError } from "../errors.js";
import { checkSignal, checkTimeout, readKnown } from "./options.js";
import { NO_ANSWER, limitsOf, poll } from "./poll.js";

export interface EventuallyOptions {
  /** In milliseconds. Default 10,000. */
  timeout?: number;
  signal?: AbortSignal;
}

/**
 * Calls `read` again and again, until its result is deeply equal to `expected`. An exception counts as a wrong result.
 * After the timeout, it rejects with the code `TIMEOUT` and the last result.
 *
 * ```js
 * await eventually(() => node.roster("lobby").count(), 2);
 * ```
 */
export function eventually<Value>(
  read: () => Value | PromiseLike<Value>,
  expected: Value,
  options?: EventuallyOptions,
): Promise<void>;
export async function eventually(...args: [() => unknown, unknown, (EventuallyOptions | undefined)?]): Promise<void> {
  const [read, expected, given = {}] = args;
  // With an optional value, a function that found nothing would pass at once.
  if (typeof read !== "function" || ![2, 3].includes(args.length))
    throw createError("BADOPTION", "eventually takes a function, the value that it should return, and options");
  if (typeof expected === "function")
    throw createError("BADOPTION", "eventually takes no predicate; test it in the first function, and expect `true`");
  const options = readKnown("eventually", given, ["timeout", "signal"]);
  const timeout = checkTimeout(options.timeout) ?? 10_000;
  // Its stack has the caller's line only if it is created now.
  const failure = createError("TIMEOUT", "");
  const findProblem = async (): Promise<string | undefined> => {
    try {
      const actual = await read();
      return isEqual(actual, expected) ? undefined : `last returned ${show(actual)}`;
    } catch (error) {
      return `last threw ${show(error)}`;
    }
  };
  const problem = await poll(findProblem, limitsOf(timeout, checkSignal(options.signal)));
  if (problem === undefined) return;
  const outcome = problem === NO_ANSWER ? "never returned" : problem;
  failure.message = `expected ${show(expected)} within ${String(timeout)} ms, but the function ${outcome}`;
  failure.stack = `Error: ${failure.message}${failure.stack?.replace(/^.*/, "") ?? ""}`;
  throw failure;
}

const show = (value: unknown): string => inspect(value, { depth: 6 });

/** Ignores prototypes, because rosters return objects without one, and test runners have their own globals. */
function isEqual(actual: unknown, expected: unknown): boolean {
  if (isDeepStrictEqual(actual, expected)) return true;
  try {
    return isDeepStrictEqual(structuredClone(actual), structuredClone(expected));
  } catch {
    return false;
  }
}
