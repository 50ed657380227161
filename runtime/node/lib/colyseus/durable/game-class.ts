// What the source text of a game's room class says about it. Private `#fields` are visible in no other way.
import { classChain } from "./internals/core.js";

/** The public fields of Colyseus' `Room` that a new one may lack. */
const OPTIONAL_FIELDS = ["state", "presence", "messages", "inputs"];

/** The fields that `@colyseus/testing` adds to a room. */
const TESTING_FIELDS = ["_waitingForMessage", "_waitingForPatch", "_waitingForTimestep"];

export interface GameClass {
  /** Whether it names `allowReconnection`. This is the default of `leaveOnDrop`. */
  namesAllowReconnection: boolean;
  /** Whether `onRestoreRoom` stops a timer. */
  stopsTimersOnRestore: boolean;
  /** Its private fields, each with its `#`. */
  privateFields: string[];
  /** The room's members that `onCacheRoom` or the methods that it calls use, and those that `onRestoreRoom` uses. */
  handledMembers: Set<string>;
  /** The properties of any object that the same code uses. */
  handledProperties: Set<string>;
  /** The properties of any object that `onRestoreRoom` itself uses. */
  restoredProperties: Set<string>;
  /** The identifiers and other words in `onRestoreRoom` and the methods that it calls. */
  restoringWords: Set<string>;
  /** The own properties of Colyseus' `Room`. */
  builtInFields: Set<string>;
}

export function describeClass(roomClass: object): GameClass {
  const classes = classChain(roomClass);
  const base = classes.pop() as new () => object;
  const sourceOf = (method: string): string =>
    classes.map(({ prototype }) => methodSource(prototype, method)).join("\n");
  const source = classes.map(normalize).join("\n");

  const restoring = sourceOf("onRestoreRoom");
  // Nothing reads the cache without that hook.
  const saving = new Set(restoring.trim() ? ["onCacheRoom"] : []);
  for (const method of saving) for (const member of membersIn(sourceOf(method))) saving.add(member);
  // A private method or a function in a field has no source of its own, so the whole class stands for it.
  const called = new Set(["onRestoreRoom"]);
  for (const method of called)
    for (const name of captures(sourceOf(method), /\b(?:this|super)\.(#?[\w$]+)\s*\(/g)) called.add(name);
  const calledSources = [...called].map((method) => sourceOf(method).trim());
  return {
    namesAllowReconnection: source.includes("allowReconnection"),
    stopsTimersOnRestore: /\b(clear|pause|clearInterval)\(/.test(restoring),
    privateFields: [...new Set(captures(source, /\bthis\.(#\w+)\b(?!\s*\()/g))],
    handledMembers: new Set([...saving, ...membersIn(restoring)]),
    handledProperties: new Set(propertiesIn([...saving].map(sourceOf).join("\n") + restoring)),
    restoredProperties: new Set(propertiesIn(restoring)),
    restoringWords: new Set(captures(calledSources.includes("") ? source : calledSources.join("\n"), /([\w$]+)/g)),
    // A plugin's own fields are lost like those of the game.
    builtInFields: new Set(
      [
        ...Object.keys(new base()),
        ...membersIn(normalize(base)).filter((name) => name.startsWith("_")),
        ...OPTIONAL_FIELDS,
        ...TESTING_FIELDS,
      ].filter((name) => name !== "plugins"),
    ),
  };
}

function methodSource(prototype: object, name: string): string {
  const { value, get } = (Object.getOwnPropertyDescriptor(prototype, name) ?? {}) as { value?: unknown; get?: unknown };
  return normalize(value ?? get);
}

/** Removes comments, and undoes what TypeScript and esbuild make of private fields for older targets. */
function normalize(code: unknown): string {
  if (typeof code !== "function") return "";
  return Function.prototype.toString
    .call(code)
    .replace(/\/\*[\s\S]*?\*\/|(?<=\s)\/\/.*/g, "")
    .replace(/__(?:classPrivateField[GS]et\(this, _[^_\s]+|private[GS]et\(this, )_(\w+)/g, "this.#$1");
}

const captures = (source: string, pattern: RegExp): string[] =>
  [...source.matchAll(pattern)].map(([, capture]) => capture as string);

const propertiesIn = (source: string): string[] => captures(source, /\.(#?[\w$]+)/g);

/** Finds `this.name`, and the names in `const { name } = this`. */
function membersIn(source: string): string[] {
  const destructured = captures(source, /{([^{}]*)}\s*=\s*this\b(?!\.)/g).flatMap((names) =>
    captures(names, /([\w$]+)/g),
  );
  return [...captures(source, /\bthis\.(#?[\w$]+)/g), ...destructured];
}
