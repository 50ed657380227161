// The check of each public call against its signature.
//
// A class passes its table of signatures to `checkCalls`, which wraps its methods. A method therefore gets only valid
// arguments, and none at all if its signal has already aborted. If a call returns a promise and declares no `signal` of
// its own, the wrapper takes that option for it, and stops waiting at the abort. Such a method declares the option in
// an overload.
import { isMap, isSet } from "node:util/types";

import { type HeadcountError, createError } from "../errors.js";
// Every public class loads this file first, and so finds the symbols of disposal defined.
import "../handles.js";
import type { CallOptions } from "../handles.js";
import { isSignal, untilAborted } from "../native/scope.js";
import { describe, isLiteral, tagOf } from "../option-values.js";
import { type Type, type Types, options, signal } from "./types.js";

/** What a call takes. */
export interface Signature {
  parameters: Types;
  /** The type of any further arguments, which may also be given as one array. */
  rest?: [name: string, type: Type];
  /**
   * What a surplus argument does. A write would have meant something by it. A read is often passed as a callback, and
   * refuses only a callback or options. The end of a handle must never fail.
   */
  surplus: "refused" | "tolerated" | "ignored";
  /** Whether the call returns a promise, so that a refusal must be a rejection. */
  isAsync: boolean;
  /** Whether a call that returns a promise cannot take a signal. */
  takesNoSignal?: boolean;
  /** Names the calls for what a user of another library has probably meant. */
  advice?: string;
  /** Describes a mistake that the types of the single arguments do not show, if they have one. */
  findMistake?(args: unknown[]): string | undefined;
  /** Another form of the call, and what recognises it and arranges its arguments. */
  overload?: { arrange(args: unknown[]): unknown[] | undefined; signature: Signature };
}

/** The signatures of an object's public methods, and the object's name in messages. */
export interface Calls<Name extends string = string> {
  subject: string;
  signatures: Record<Name, Signature>;
}

type Method = (this: unknown, ...args: unknown[]) => unknown;

/** The options of the package's own callers. Messages do not list them. */
const INTERNAL_OPTIONS = new Set(["isInternal", "prefersText"]);

const ONLY_SIGNAL = options({ signal });

const checkers = new WeakMap<object, Checker>();

/** Wraps the methods of a prototype or a class. */
export function checkCalls<Name extends string>(owner: Record<NoInfer<Name>, unknown>, calls: Calls<Name>): void {
  for (const [name, signature] of Object.entries<Signature>(calls.signatures)) {
    const method = owner[name as Name] as Method;
    const checker = new Checker(`${calls.subject}.${name}`, signature);
    const checked = checker.wrap(method);
    Object.defineProperties(checked, { name: { value: name }, length: { value: method.length } });
    Object.defineProperty(owner, name, { value: checked });
    checkers.set(checked, checker);
  }
}

/** The name and the signature with which `checkCalls` has wrapped a method, if it has. */
export const checkerOf = (method: object): Checker | undefined => checkers.get(method);

export class Checker {
  readonly name: string;
  readonly signature: Signature;
  readonly #names: string[];
  readonly #types: Type[];
  /** The number of arguments up to the last that is required. */
  readonly #required: number;
  /** The number of leading arguments that may be any string. */
  readonly #maxTexts: number;
  /** Whether the wrapper takes the option `signal`, after the method's own arguments. */
  readonly #addsSignal: boolean;
  readonly #overload: Checker | undefined;

  constructor(name: string, signature: Signature) {
    this.name = name;
    this.signature = signature;
    this.#names = Object.keys(signature.parameters);
    this.#types = Object.values(signature.parameters);
    this.#required = this.#types.findLastIndex((type) => !type.isOptional) + 1;
    const firstOther = [...this.#types, signature.rest?.[1]].findIndex((type) => !type?.test(""));
    this.#maxTexts = firstOther < 0 ? Infinity : firstOther;
    this.#addsSignal = signature.isAsync && !signature.takesNoSignal && !this.#types.some((type) => type.fields);
    this.#overload = signature.overload && new Checker(name, signature.overload.signature);
  }

  /** Wraps a method, or a function that a handle has in place of one. */
  wrap<Wrapped extends (...args: never[]) => unknown>(method: Wrapped): Wrapped {
    if (this.signature.surplus === "ignored") return method;
    // eslint-disable-next-line @typescript-eslint/no-this-alias -- the wrapper needs its own `this`
    const checker = this;
    const [required, maxTexts] = [this.#required, this.#maxTexts];
    return function (this: unknown, ...args: unknown[]): unknown {
      // Most calls of commands have only strings, which need no call of a type's test.
      let texts = 0;
      while (texts < args.length && typeof args[texts] === "string") texts++;
      const isText = texts === args.length && texts >= required && texts <= maxTexts;
      if (isText || checker.#isValidAsIs(args)) return Reflect.apply(method, this, args);
      return checker.#call(method as unknown as Method, this, args);
    } as unknown as Wrapped;
  }

  /** The fast path, for a call without options. */
  #isValidAsIs(args: unknown[]): boolean {
    if (args.length < this.#required) return false;
    for (let index = 0; index < args.length; index++) {
      const type = this.#types[index] ?? this.signature.rest?.[1];
      if (!type || type.fields || !type.test(args[index])) return false;
    }
    return this.signature.findMistake?.(args) === undefined;
  }

  #call(method: Method, target: unknown, given: unknown[]): unknown {
    const arranged = this.signature.overload?.arrange(given);
    if (arranged && this.#overload) return this.#overload.#call(method, target, arranged);
    let args, added;
    try {
      [args, added] = this.#check(given);
    } catch (error) {
      // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- it may be a signal's reason
      if (this.signature.isAsync) return Promise.reject(error);
      throw error;
    }
    const result = method.apply(target, args);
    return added?.signal ? untilAborted(added.signal, result as Promise<unknown>) : result;
  }

  /** Returns the method's arguments, and the options that the wrapper has taken. */
  #check(given: unknown[]): [args: unknown[], added: CallOptions | undefined] {
    const pending = this.#required <= 1 && isIteration(given) ? given.slice(0, 1) : given;
    const args: unknown[] = [];
    let next = 0;
    for (const [index, type] of this.#types.entries()) {
      const value = pending[next];
      // Options may follow where an optional argument was left out.
      const isSkipped = type.isOptional && !type.fields && hasSignal(value) && !type.test(value);
      args.push(isSkipped ? undefined : this.#accept(this.#names[index] as string, type, value));
      if (!isSkipped) next++;
    }
    const others = pending.slice(next);
    while (others.length > 0 && others.at(-1) === undefined && !this.signature.rest) others.pop();
    const added = this.#takeOptions(others);
    if (!this.signature.rest) this.#refuseSurplus(others, given.length);
    else {
      const [name, type] = this.signature.rest;
      const values: unknown[] =
        others.length === 1 && Array.isArray(others[0]) && !type.test(others[0]) ? others[0] : others;
      for (const value of values) args.push(this.#accept(name, type, value));
    }
    const mistake = this.signature.findMistake?.(args);
    if (mistake !== undefined) throw createError("BADOPTION", `${this.#usage()} ${mistake}`);
    return [args, added];
  }

  /** Removes the wrapper's own options from the arguments that follow the method's. */
  #takeOptions(others: unknown[]): CallOptions | undefined {
    const last = others.at(-1);
    // Among values, an object without a signal is more likely a value.
    const isOptions = this.signature.rest ? hasSignal(last) : others.length === 1 && looksLikeOptions(last);
    if (!this.#addsSignal || !isOptions) return undefined;
    return this.#accept("options", ONLY_SIGNAL, others.pop()) as CallOptions;
  }

  #refuseSurplus(surplus: unknown[], count: number): void {
    if (surplus.length === 0) return;
    if (typeof surplus.at(-1) === "function" && this.signature.isAsync)
      throw this.#refusal(`${this.#usage()} returns a promise, and takes no further callback`);
    if (this.signature.surplus === "tolerated" && !surplus.some(looksLikeOptions)) return;
    throw this.#refusal(`${this.#usage()} takes no further argument, but it got ${String(count)} in all`);
  }

  #accept(name: string, type: Type, value: unknown): unknown {
    if (type.isOptional && (value === undefined || (value === null && type.fields))) return undefined;
    if (type.fields) return this.#acceptOptions(type, type.fields, value);
    if (type.test(value)) return value;
    const converted = type.convert?.(value);
    if (converted !== undefined) return converted;
    const problem = `the argument \`${name}\` of ${this.#usage()} must be ${type.expected}, not ${describe(value)}`;
    throw this.#refusal(problem, type);
  }

  /** Returns the same object, because its callbacks may use `this`. */
  #acceptOptions(type: Type, fields: Types, value: unknown): unknown {
    const refusal = (found: string): HeadcountError =>
      this.#refusal(`the options of ${this.name} are ${listFields(fields)}, but it got ${found}`);
    if (!type.test(value)) throw refusal(isSignal(value) ? "a signal that is not in an object" : describe(value));
    const given = value as Record<string, unknown>;
    const unknown = Object.keys(given).find((name) => !Object.hasOwn(fields, name));
    if (unknown !== undefined && (!type.allowsState || isLiteral(given))) throw refusal(unknown);
    for (const name in fields) {
      const [field, option] = [fields[name] as Type, given[name]];
      // An option is required only if it says so.
      if (option === undefined || option === null ? field.isOptional !== false : field.test(option)) continue;
      const problem = `the option \`${name}\` of ${this.name} must be ${field.expected}, not ${describe(option)}`;
      throw this.#refusal(problem, field);
    }
    if (fields["signal"]) (given as CallOptions).signal?.throwIfAborted();
    return given;
  }

  #usage(): string {
    const { parameters, rest } = this.signature;
    const names = Object.entries(parameters).map(([name, { fields, isOptional }]) =>
      fields ? listFields(fields) : `${name}${isOptional ? "?" : ""}`,
    );
    if (rest) names.push(`...${rest[0]}`);
    if (this.#addsSignal) names.push("{ signal }");
    return `${this.name}(${names.join(", ")})`;
  }

  #refusal(problem: string, type?: Type): HeadcountError {
    const advice = type?.advice ?? this.signature.advice;
    return createError(type?.code ?? "BADOPTION", advice ? `${problem}; ${advice}` : problem);
  }
}

const looksLikeOptions = (value: unknown): boolean =>
  isLiteral(value) || isSignal(value) || tagOf(value) === "AbortController";

const hasSignal = (value: unknown): boolean => looksLikeOptions(value) && "signal" in (value as object);

function listFields(fields: Types): string {
  const names = Object.keys(fields).filter((name) => !INTERNAL_OPTIONS.has(name));
  return `{ ${names.join(", ")} }`;
}

/** Whether these are the arguments that `forEach` or `map` passes: an item, its key and the collection. */
function isIteration(args: unknown[]): boolean {
  if (args.length !== 3) return false;
  const [item, key, collection] = args;
  if (Array.isArray(collection)) return typeof key === "number" && key in collection && collection[key] === item;
  return isSet(collection) ? key === item && collection.has(item) : isMap(collection) && collection.get(key) === item;
}
