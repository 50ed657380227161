// A cluster for tests, with partitions, crashes and pauses.
import { randomUUID } from "node:crypto";
import { join } from "node:path";

import { createError } from "../errors.js";
import type { Node } from "../node.js";
import { sleep } from "../timers.js";
import { warn } from "../warnings.js";
import { Network } from "./network.js";
import type { Placement } from "./node-options.js";
import {
  type ClusterPlan,
  type TestClusterOptions,
  type WaitOptions,
  checkSignal,
  planCluster,
  readKnown,
} from "./options.js";
import { EmbeddedNode, type Participant } from "./participant.js";
import { type Limits, NO_ANSWER, limitsOf, poll } from "./poll.js";
import { HOST, type Reservation, isFree, reservePort } from "./ports.js";
import { Reaper } from "./reaper.js";
import { ServerProcess, type TestServer } from "./server-process.js";
import { type Observed, type View, findDiscrepancy, reachableFrom } from "./views.js";

/** One of a cluster's `nodes` or `servers`. */
export type TestMember = Node | TestServer;

/** For so long after a pause, a node distrusts the evidence of an exit: `QUEUED_FIN_WINDOW` in `cluster`, and a margin. */
const EXIT_DISTRUST_MS = 1_200;

/** The calls that wait, and what their first argument is if it names members. */
const MEMBERS_TAKEN = {
  partition: "one side",
  crash: "several members",
  pause: "several servers",
  resume: "several servers",
  heal: undefined,
  leader: undefined,
};

/**
 * A cluster of real nodes on loopback, in this process or in processes of your server. It works in any test runner.
 *
 * ```js
 * await using cluster = await TestCluster.start({ nodes: 3 });
 * const [a, b, c] = cluster.nodes;
 * await cluster.partition(c);
 * await cluster.heal();
 * await cluster.crash(a);
 * ```
 *
 * The start and each fault resolve once every running node has noticed: it considers exactly those nodes up that it can
 * reach, has their writes, and follows a leader or knows that its side can have none. They reject with `TIMEOUT` if that
 * does not happen, and with `EXITED` if a server has failed by itself.
 */
export class TestCluster {
  readonly #plan: ClusterPlan;
  /** In the order of their start, which is also that of the network. */
  readonly #members: Participant[] = [];
  readonly #reservations: Reservation[] = [];
  #network: Network | undefined;
  #reaper: Reaper | undefined;
  /** The leader's view when the cluster last was settled. */
  #leaderView: View | undefined;
  /** Resolves once the servers that were resumed would notice a crash at once. */
  #distrust: Promise<unknown> | undefined;
  #stopping: Promise<void> | undefined;

  private constructor(plan: ClusterPlan) {
    this.#plan = plan;
  }

  /** Starts a cluster. If that fails, nothing is left running. */
  static async start(options: TestClusterOptions = {}): Promise<TestCluster> {
    if (arguments.length > 1) throw createError("BADOPTION", "TestCluster.start takes one object of options");
    const plan = planCluster(options);
    const cluster = new TestCluster(plan);
    try {
      await cluster.#start();
    } catch (error) {
      await cluster.stop().catch(() => undefined);
      throw error;
    }
    plan.signal?.addEventListener("abort", cluster.#stopOnAbort);
    return cluster;
  }

  /** The nodes in this process, named `node-1`, `node-2` and so on. Those that have crashed stay listed. */
  get nodes(): Node[] {
    return this.#members.filter((it) => it instanceof EmbeddedNode).map((it) => it.handle);
  }

  /** The processes of your server. Those that have crashed stay listed. */
  get servers(): TestServer[] {
    return this.#servers().map((it) => it.handle);
  }

  /**
   * Cuts members off from all others. They still reach each other, and another call splits off a further side. The
   * network falls silent, as if a cable were cut. Connections of your own, such as those of players, are not affected.
   */
  async partition(members: TestMember | TestMember[], options: WaitOptions = {}): Promise<void> {
    const limits = this.#begin("partition", options, arguments.length);
    const side = this.#find("partition", members);
    if (this.#members.every((it) => it.state === "ended" || side.includes(it)))
      throw createError("BADOPTION", "partition got all members; name only those of one side");
    this.#network?.cutOff(side.map((it) => this.#members.indexOf(it)));
    await this.#settle("the partition was not noticed", limits);
  }

  /** Ends all partitions. */
  async heal(options: WaitOptions = {}): Promise<void> {
    const limits = this.#begin("heal", options, arguments.length);
    this.#network?.heal();
    await this.#settle("the cluster did not heal", limits);
  }

  /** Ends members at the same time, as `kill -9` does. Nodes behind a partition learn of that when it heals. */
  async crash(members: TestMember | TestMember[], options: WaitOptions = {}): Promise<void> {
    const limits = this.#begin("crash", options, arguments.length);
    const victims = this.#find("crash", members);
    if (this.#distrust) await this.#distrust;
    await Promise.all(victims.map((it) => it.kill()));
    await this.#settle("the crash was not noticed", limits);
  }

  /** Suspends servers with SIGSTOP, so that they fall silent for nodes and players alike. Not available on Windows. */
  async pause(servers: TestServer | TestServer[], options: WaitOptions = {}): Promise<void> {
    const limits = this.#begin("pause", options, arguments.length);
    for (const server of this.#findServers("pause", servers)) server.setPaused(true);
    await this.#settle("the pause was not noticed", limits);
  }

  /** Lets paused servers continue. */
  async resume(servers: TestServer | TestServer[], options: WaitOptions = {}): Promise<void> {
    const limits = this.#begin("resume", options, arguments.length);
    for (const server of this.#findServers("resume", servers)) server.setPaused(false);
    await this.#settle("the end of the pause was not noticed", limits);
    this.#distrust = sleep(EXIT_DISTRUST_MS, undefined, { ref: false });
  }

  /** Resolves with the member that is the leader, or with `undefined` if no side can have one. */
  async leader(options: WaitOptions = {}): Promise<TestMember | undefined> {
    await this.#settle("the cluster did not agree on a leader", this.#begin("leader", options, arguments.length));
    return this.#members.find((it) => it.name === this.#leaderView?.leader)?.handle as TestMember | undefined;
  }

  /**
   * Kills all members, closes the ports and removes the data. It then rejects with `EXITED` if a server has failed by
   * itself, and no earlier call has reported that.
   */
  stop(): Promise<void> {
    return (this.#stopping ??= this.#stop());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  readonly #stopOnAbort = (): void => {
    this.stop().catch((error: unknown) => warn("a test cluster has failed", error));
  };

  /** Starts the members one by one, each with all earlier ones as its seeds. */
  async #start(): Promise<void> {
    const { nodes, servers, options, isPersistent, timeout, signal } = this.#plan;
    const failure = "the cluster did not start";
    const ports = [];
    while (ports.length < nodes + servers.length) ports.push(await this.#reservePort());
    const network = (this.#network = new Network(ports));
    const reaper = (this.#reaper = isPersistent || servers.length > 0 ? new Reaper() : undefined);
    const cluster = `test-${randomUUID()}`;
    for (const [index, port] of ports.entries()) {
      const server = index < nodes ? undefined : servers[index - nodes];
      const name = server ? `server-${String(index - nodes + 1)}` : `node-${String(index + 1)}`;
      const placement: Placement = {
        name,
        cluster,
        listen: `${HOST}:${String(port)}`,
        advertise: network.addresses[index] as string,
        seeds: network.addresses.slice(0, index),
        // Nodes that shared a directory would take over each other's files, as on one machine.
        dataDir: reaper && join(reaper.directory, name),
        isPersistent,
        options,
      };
      const onEnd = (): void => network.closePort(index);
      const member =
        server && reaper
          ? new ServerProcess(server, placement, await this.#reservePort(), reaper, onEnd)
          : await EmbeddedNode.start(placement, onEnd);
      this.#members.push(member);
      await this.#wait(failure, limitsOf(timeout, signal), () => this.#findJoinProblem(member));
    }
    for (const server of this.#servers())
      await this.#wait(failure, limitsOf(timeout, signal), () => server.findListenProblem());
    await this.#settle(failure, limitsOf(timeout, signal));
  }

  async #reservePort(): Promise<number> {
    const reservation = await reservePort();
    this.#reservations.push(reservation);
    return reservation.port;
  }

  async #findJoinProblem(member: Participant): Promise<string | undefined> {
    if (await member.view([])) return undefined;
    const server = member instanceof ServerProcess ? member : undefined;
    if (member.state === "ended") {
      await server?.awaitExit();
      await server?.throwIfFailed();
      throw createError("NOSTART", `${member.name} has stopped before its node was ready`);
    }
    return `${member.name} ${server?.hasNode === false ? "has not started a node" : "is not ready"}`;
  }

  /** Waits until all views match the faults, and then until each side has the writes that it had at that moment. */
  async #settle(failure: string, limits: Limits): Promise<void> {
    let awaited: string[][] | undefined;
    await this.#wait(failure, limits, async () => {
      const observed = await this.#observe(awaited);
      const discrepancy = findDiscrepancy(observed, {
        hasIdleConnection: (first, second) =>
          this.#network?.hasIdleConnection(observed.indexOf(first), observed.indexOf(second)) ?? false,
        tieBreaker: "voters" in this.#plan.options ? undefined : this.#leaderView,
      });
      if (discrepancy !== undefined) {
        awaited = undefined;
        return discrepancy;
      }
      const behind = observed.find(({ view }) => view && !(awaited && view.hasWrites));
      awaited ??= observed.map((member) => reachableFrom(member, observed).flatMap((it) => it.view?.writes ?? []));
      if (behind) return `${behind.name} lacks writes of its peers`;
      this.#leaderView = observed.find(({ name, view }) => view?.leader === name)?.view;
      return undefined;
    });
  }

  async #observe(awaited: string[][] | undefined): Promise<Observed[]> {
    const views = await Promise.all(this.#members.map((it, index) => it.view(awaited?.[index] ?? [])));
    return this.#members.map(({ name, state }, index) => ({
      name,
      state,
      side: this.#network?.sideOf(index) ?? 0,
      view: state === "running" ? views[index] : undefined,
    }));
  }

  async #wait(failure: string, limits: Limits, findProblem: () => Promise<string | undefined>): Promise<void> {
    const problem = await poll(async () => {
      const found = await findProblem();
      this.#throwIfStopped();
      for (const server of this.#servers()) await server.throwIfFailed();
      return found;
    }, limits);
    if (problem === undefined) return;
    const reason = problem === NO_ANSWER ? "a server does not respond" : problem;
    throw createError("TIMEOUT", `${failure} within the \`timeout\` of ${String(this.#plan.timeout)} ms: ${reason}`);
  }

  /** Checks a call before it has any effect. */
  #begin(call: keyof typeof MEMBERS_TAKEN, options: WaitOptions, argumentCount: number): Limits {
    const members = MEMBERS_TAKEN[call];
    const isMember = (value: unknown): boolean => this.#members.some((it) => it.handle === value);
    if (argumentCount > (members ? 2 : 1) || [options].flat().some(isMember))
      throw createError(
        "BADOPTION",
        `${call} takes ${members ? `${members} as one array, and then ` : ""}only { signal }`,
      );
    const signal = checkSignal(readKnown(call, options, ["signal"]).signal);
    signal?.throwIfAborted();
    this.#throwIfStopped();
    return limitsOf(this.#plan.timeout, signal);
  }

  #throwIfStopped(): void {
    if (this.#stopping) throw createError("CLOSED", "this test cluster has stopped");
  }

  #find(call: string, given: unknown): Participant[] {
    const handles: unknown[] = Array.isArray(given) ? given : [given];
    const members = handles.flatMap((handle) => this.#members.filter((it) => it.handle === handle));
    if (members.length === 0 || members.length < handles.length)
      throw createError("BADOPTION", `${call} takes one of this cluster's nodes or servers, or an array of them`);
    const ended = members.find((it) => it.state === "ended");
    if (ended) throw createError("CLOSED", `${call} got ${ended.name}, which has already stopped`);
    return members;
  }

  #findServers(call: string, given: unknown): ServerProcess[] {
    const members = this.#find(call, given);
    if (process.platform === "win32")
      throw createError("UNSUPPORTED", `${call} needs signals that Windows lacks; use a partition instead`);
    if (members.every((it) => it instanceof ServerProcess)) return members;
    throw createError(
      "BADOPTION",
      `${call} takes only servers, because a node shares the test's process; use a partition instead`,
    );
  }

  #servers(): ServerProcess[] {
    return this.#members.filter((it) => it instanceof ServerProcess);
  }

  async #stop(): Promise<void> {
    this.#plan.signal?.removeEventListener("abort", this.#stopOnAbort);
    const killed = await Promise.allSettled(this.#members.map(async (it) => it.kill()));
    this.#network?.close();
    // A killed node's thread closes its port last, and writes no file afterwards.
    const limits = limitsOf(this.#plan.timeout);
    for (const { port } of this.#reservations)
      await poll(async () => ((await isFree(port)) ? undefined : port), limits);
    await Promise.all(this.#reservations.map((it) => it.release()));
    await this.#reaper?.finish();
    // A listener of a node's `end` event has thrown.
    for (const result of killed) if (result.status === "rejected") throw result.reason;
    for (const server of this.#servers()) await server.throwIfFailed();
  }
}
