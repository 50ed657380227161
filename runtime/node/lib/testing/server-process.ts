// A member of a test cluster that is a process of the user's server.
import { type ChildProcess, spawn } from "node:child_process";
import { join } from "node:path";
import type { Duplex, Readable } from "node:stream";

import { createError } from "../errors.js";
import { resolvesWithin } from "../timers.js";
import { CONTROL_FD, PLACEMENT_VARIABLE, type Report, onLine, send } from "./control.js";
import type { Placement } from "./node-options.js";
import { type ServerPlan, isSettingVariable } from "./options.js";
import type { Participant } from "./participant.js";
import { HOST, isListening } from "./ports.js";
import { signalGroup } from "./process-group.js";
import type { Reaper } from "./reaper.js";
import type { View } from "./views.js";

/** A process of your server. */
export interface TestServer {
  /** The name of its node: `server-1`, `server-2` and so on. */
  readonly name: string;
  /** The port on 127.0.0.1 that it was given for its clients. */
  readonly port: number;
  readonly pid: number;
  /** The lines that it has written to stdout and stderr so far. */
  readonly output: string;
}

/** How long a request for the view waits. The caller asks again. */
const REPLY_TIMEOUT_MS = 1_000;

/** How long the output of a process that has exited may take. A process that it has started can keep the pipes open. */
const OUTPUT_TIMEOUT_MS = 1_000;

/** How many characters of its output an error shows. */
const SHOWN_OUTPUT = 2_000;

export class ServerProcess implements Participant {
  readonly name: string;
  readonly handle: { -readonly [Key in keyof TestServer]: TestServer[Key] };
  state: Participant["state"] = "running";
  readonly #listens: boolean;
  readonly #child: ChildProcess;
  readonly #control: Duplex;
  readonly #onEnd: () => void;
  /** The callbacks of the unanswered requests, oldest first. */
  readonly #requests: ((report: Report) => void)[] = [];
  #hasNode = false;
  /** Resolves when the process has exited and its output was read, with the reason if it has failed. */
  readonly #exited: Promise<string | undefined>;
  #hasExited = false;
  #isFailureTaken = false;

  /** `onEnd` is called when the node has stopped, for whatever reason. */
  constructor(plan: ServerPlan, placement: Placement, port: number, reaper: Reaper, onEnd: () => void) {
    const inherited = Object.entries(process.env).filter(([name]) => !isSettingVariable(name));
    const preload = ["--require", join(__dirname, "preload.js")];
    const child = spawn(process.execPath, [...preload, ...plan.execArgv, plan.file, ...plan.args(port)], {
      // It leads a process group, so that signals also reach the processes that it starts.
      detached: true,
      windowsHide: true,
      stdio: ["ignore", "pipe", "pipe", "pipe"],
      env: {
        ...Object.fromEntries(inherited),
        PORT: String(port),
        ...plan.env(port),
        [PLACEMENT_VARIABLE]: JSON.stringify(placement),
      },
    });
    const { pid } = child;
    if (pid === undefined) {
      child.on("error", () => undefined);
      throw createError("NOSTART", `the system could not start ${placement.name}; check its process and file limits`);
    }
    reaper.add(pid);
    this.name = placement.name;
    this.handle = { name: this.name, port, pid, output: "" };
    this.#listens = plan.listens;
    this.#child = child;
    this.#onEnd = onEnd;
    this.#control = child.stdio[CONTROL_FD] as Duplex;
    onLine(this.#control, (line) => this.#requests.shift()?.(JSON.parse(line) as Report));
    for (const stream of [child.stdout, child.stderr]) onLine(stream as Readable, (line) => this.#print(line));
    this.#exited = this.#watch(reaper);
  }

  #print(line: string): void {
    this.handle.output += `${line}\n`;
    process.stderr.write(`[${this.name}] ${line}\n`);
  }

  async #watch(reaper: Reaper): Promise<string | undefined> {
    const closed = new Promise((resolve) => this.#child.once("close", resolve));
    await new Promise((resolve) => this.#child.once("exit", resolve));
    this.#hasExited = true;
    signalGroup(this.handle.pid, "SIGKILL");
    reaper.remove(this.handle.pid);
    this.#end();
    for (const answer of this.#requests.splice(0)) answer("ended");
    await resolvesWithin(closed, OUTPUT_TIMEOUT_MS);
    for (const stream of this.#child.stdio) stream?.destroy();
    // Signals come from the test, except for the one with which Node.js ends itself after a fatal error.
    const { exitCode, signalCode } = this.#child;
    if (signalCode === "SIGABRT" || signalCode === "SIGSEGV") return `has crashed with ${signalCode}`;
    return exitCode ? `has exited with the code ${String(exitCode)}` : undefined;
  }

  #end(): void {
    if (this.state === "ended") return;
    this.state = "ended";
    this.#onEnd();
  }

  async view(awaited: string[]): Promise<View | undefined> {
    if (this.state !== "running") return undefined;
    const reply = new Promise<Report>((resolve) => this.#requests.push(resolve));
    send(this.#control, awaited);
    if (!(await resolvesWithin(reply, REPLY_TIMEOUT_MS))) return undefined;
    const report = await reply;
    this.#hasNode ||= report !== "absent";
    if (report === "ended") this.#end();
    return typeof report === "string" ? undefined : report;
  }

  /** Whether it has called `Node.start`, as of its last reply. */
  get hasNode(): boolean {
    return this.#hasNode;
  }

  /** Says why clients cannot connect yet. */
  async findListenProblem(): Promise<string | undefined> {
    if (!this.#listens || (await isListening(this.handle.port))) return undefined;
    return `${this.name} does not listen on ${HOST}:${String(this.handle.port)}. It gets that port in the variable PORT; pass it elsewhere with \`servers.args\` or \`servers.env\`, or set \`servers.listens\` to false`;
  }

  /** Throws if the process has failed by itself. It does so only once, so that a test can expect the failure. */
  async throwIfFailed(): Promise<void> {
    const failure = this.#hasExited ? await this.#exited : undefined;
    if (failure === undefined || this.#isFailureTaken) return;
    this.#isFailureTaken = true;
    const output = this.handle.output.slice(-SHOWN_OUTPUT).trimEnd();
    throw createError("EXITED", `${this.name} ${failure}${output && `, after this output:\n${output}`}`);
  }

  /** Waits a moment for the exit of a process whose node has stopped. */
  async awaitExit(): Promise<void> {
    await resolvesWithin(this.#exited, OUTPUT_TIMEOUT_MS);
  }

  setPaused(isPaused: boolean): void {
    this.state = isPaused ? "paused" : "running";
    signalGroup(this.handle.pid, isPaused ? "SIGSTOP" : "SIGCONT");
  }

  async kill(): Promise<void> {
    this.#child.kill("SIGKILL");
    await this.#exited;
  }
}
