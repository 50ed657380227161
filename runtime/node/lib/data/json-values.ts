// The JSON values of rosters, channels and histories. They have no envelope, so that other languages read and
// write the same values.
import { isUtf8 } from "node:buffer";

import { fromJson, toJson } from "../native/json-arguments.js";
import { warnRarely } from "../warnings.js";

/**
 * How a roster, a channel or a history reads its JSON values. An empty value reads as `null`.
 *
 * Bytes of any type, at any depth, arrive as a `Buffer`. Other languages see `{ "type": "Buffer", "data": [1, 2] }`. An
 * `Error` becomes `{ name, message }` with its own properties. Writing what JSON would lose, such as `NaN`, a `Map`, a
 * `Set`, a promise or a function, fails with `BADOPTION`.
 */
export interface ValueOptions<Value> {
  /**
   * Validates or converts each parsed JSON value that is read, and throws if it is invalid, as a schema's `parse` does.
   * Without it, the type is not checked.
   *
   * ```ts
   * const online = node.roster("online", { parse: Player.parse });
   * ```
   *
   * A value that it rejects, or that is not valid JSON, neither hides a player nor ends a stream. The session then has
   * `meta: null`, and a history's message has `value: null`. A channel's subscription calls `undecodable` instead of its
   * listener. A rejected value otherwise causes a warning.
   */
  parse?: ((value: unknown) => Value) | undefined;
}

export function encode(value: unknown): string {
  const json = toJson(value);
  return json.includes("\\ud") ? replaceLoneSurrogates(json) : json;
}

/** Throws if a message is not valid JSON, or if `parse` rejects it. */
export function decode<Value>(payload: string | Buffer, parse: ValueOptions<Value>["parse"]): Value {
  if (typeof payload !== "string" && !isUtf8(payload)) throw new SyntaxError("the message is not valid UTF-8");
  const value = payload.length === 0 ? null : fromJson(payload.toString());
  return parse ? parse(value) : (value as Value);
}

/** A roster's value that may be missing, which is no failure of `parse`. */
export function parseStored<Value>(value: unknown, parse: ValueOptions<Value>["parse"], roster: string): Value | null {
  return parse && value !== null ? parseOrWarn(value, parse, roster) : (value as Value | null);
}

/** A roster's value, or `null` if `parse` rejects it. */
export function parseOrWarn<Value>(value: unknown, parse: (value: unknown) => Value, roster: string): Value | null {
  try {
    return parse(value) ?? null;
  } catch {
    warnOfUndecodable("roster", roster);
    return null;
  }
}

/** Cutting a string can leave half of an emoji, which other languages cannot decode. Only such halves are escaped. */
function replaceLoneSurrogates(json: string): string {
  return json.replace(/\\(?:\\|ud[89a-f][\da-f]{2})/g, (escape) => (escape === "\\\\" ? escape : "\ufffd"));
}

/** The cause is left out, because its text may quote a player's data. */
export function warnOfUndecodable(what: "roster" | "channel" | "history", name: string): void {
  warnRarely(
    `undecodable value in a ${what}`,
    `a value in the ${what} ${JSON.stringify(name.slice(0, 100))} cannot be decoded; if servers run different versions, let \`parse\` accept both`,
  );
}
