// Values that JSON changes but MessagePack preserves: dates, `NaN` and the infinities. They are listed beside the JSON
// text, which has their JSON forms.
import { types } from "node:util";

/** The keys that lead to a value, its type, and its number as text. A date's number is its time in milliseconds. */
export type NonJsonValue = [path: string[], type: "date" | "number", text: string];

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;

export function isNonJson(value: unknown): value is Date | number {
  if (typeof value === "number") return !Number.isFinite(value);
  // A date with its own `toJSON` keeps that form, which the default parser would send.
  return isObject(value) && types.isDate(value) && value.toJSON() === Date.prototype.toJSON.call(value);
}

/** Lists the dates and non-finite numbers within a value that `JSON.stringify` accepts. */
export function findNonJson(root: unknown): NonJsonValue[] {
  const found: NonJsonValue[] = [];
  const path: string[] = [];
  const visit = (value: unknown): void => {
    if (isNonJson(value)) {
      found.push([[...path], typeof value === "number" ? "number" : "date", String(Number(value))]);
      return;
    }
    if (!isObject(value) || ArrayBuffer.isView(value)) return;
    const json =
      typeof value["toJSON"] === "function" ? (value as { toJSON(key?: string): unknown }).toJSON(path.at(-1)) : value;
    if (!isObject(json)) return;
    for (const [key, child] of Object.entries(json)) {
      path.push(key);
      visit(child);
      path.pop();
    }
  };
  visit(root);
  return found;
}

/** Replaces the JSON forms of the listed values. It follows only own properties, because the list comes from outside. */
export function restoreNonJson(root: unknown, values: NonJsonValue[]): void {
  const has = (parent: unknown, key: string): parent is Record<string, unknown> =>
    isObject(parent) && Object.hasOwn(parent, key);
  for (const [path, type, text] of values) {
    const parent = path.slice(0, -1).reduce((value, key) => (has(value, key) ? value[key] : undefined), root);
    const key = path.at(-1) ?? "";
    if (has(parent, key)) parent[key] = type === "date" ? new Date(Number(text)) : Number(text);
  }
}
