// A process that cleans up after a test cluster, even if the test runner is killed.
//
// Exit handlers do not run then, and a paused server cannot notice that its parent has gone.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { send } from "./control.js";

export class Reaper {
  /** A temporary directory, which is removed at the end. */
  readonly directory = mkdtempSync(join(tmpdir(), "headcount-test-"));
  readonly #servers = new Set<number>();
  // It is detached, so that a signal for the runner's process group spares it.
  readonly #child = spawn(process.execPath, [join(__dirname, "reaper-process.js"), this.directory], {
    detached: true,
    windowsHide: true,
    stdio: ["pipe", "ignore", "inherit"],
    env: { ...process.env, NODE_OPTIONS: "" },
  });
  readonly #exited = once(this.#child, "exit");

  constructor() {
    // `finish` reports a failed start.
    this.#child.stdin.on("error", () => undefined);
    this.#exited.catch(() => undefined);
  }

  add(pid: number): void {
    send(this.#child.stdin, [...this.#servers.add(pid)]);
  }

  /** Forgets a server that has exited, because another process may get its id. */
  remove(pid: number): void {
    this.#servers.delete(pid);
    send(this.#child.stdin, [...this.#servers]);
  }

  async finish(): Promise<void> {
    this.#child.stdin.end();
    await this.#exited;
  }
}
