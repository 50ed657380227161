// One cell of the table: an interface's traffic during one fault, and the verdict on what its clients saw.
import { io as connect } from "socket.io-client";

import { HUNG_MS } from "../harness/until.mjs";

const CLIENTS = ["receiver", "third"];

/** Returns the numbers of the notes of one kind, such as 7 for `message 7`. */
const numbersOf = (notes, kind) =>
  notes.filter((note) => note.startsWith(`${kind} `)).map((note) => +note.split(" ")[1]);

/** Formats numbers with their runs abbreviated, such as `3 5-9`. */
const format = (numbers) =>
  numbers
    .map((number, index) =>
      numbers[index - 1] !== number - 1 ? ` ${number}` : numbers[index + 1] === number + 1 ? "" : `-${number}`,
    )
    .join("");

export class Cell {
  #cluster;
  #row;
  #fault;
  #channel;
  #sockets = [];
  #sent = 0;
  /** The notes and gaps that each server's client has received. */
  #seen = { receiver: [], third: [] };
  /** By number, the sender's result for each note: `{}`, `{ error }`, or `undefined` while it is pending. */
  #outcomes = { message: [], call: [] };
  /** The number of the first note that was sent well into the outage. It cannot have been in flight at its start. */
  #firstHeld;

  constructor(cluster, name, row, fault) {
    this.name = name;
    this.#cluster = cluster;
    this.#row = { to: row.from, ...row };
    this.#fault = fault;
    this.#channel = name.replace(/\W+/g, "-");
  }

  async open() {
    const { from, to } = this.#row;
    const channel = this.#channel;
    for (const [server, workers] of Object.entries(this.#cluster.workers)) {
      for (const side of new Set([to, from])) {
        const [language, api] = side.split(" ");
        const hasClient = side === to && CLIENTS.includes(server);
        const record = (saw) => this.#seen[server].push(saw);
        if (hasClient) workers[language].on(channel, record);
        const port = await workers[language].expect("open", { channel, api, hasClient });
        if (hasClient && port) this.#connect(port, record);
      }
    }
  }

  #connect(port, record) {
    const options = { transports: ["websocket"], reconnection: false, forceNew: true, timeout: HUNG_MS };
    const socket = connect(`http://127.0.0.1:${port}`, options).on("disconnect", () => record("gap"));
    socket.on("note", (note, ...rest) => {
      record(note);
      rest.find((argument) => typeof argument === "function")?.("done");
    });
    this.#sockets.push(socket);
  }

  close() {
    for (const socket of this.#sockets) socket.close();
  }

  #use(server, operation, args) {
    const [language, api] = this.#row.from.split(" ");
    const request = { channel: this.#channel, api, operation, room: "all", except: [], ...args };
    return this.#cluster.workers[server][language].request("use", request);
  }

  /** The operation for each kind of note that the interface has. */
  get #kinds() {
    const { calls, onlyCalls } = this.#row;
    return Object.entries({ message: !onlyCalls && "send", call: calls && "call" }).filter(([, it]) => it);
  }

  get #hadOutage() {
    return this.#firstHeld !== undefined;
  }

  /** Sends greetings, and returns whether both clients have received those of the sender and of the third server. */
  greet() {
    const greetings = ["sender", "third"].flatMap((server) =>
      this.#kinds.map(([, operation]) => ({ server, operation, note: `${server} can ${operation}` })),
    );
    const missing = greetings.filter(({ note }) => CLIENTS.some((client) => !this.#seen[client].includes(note)));
    for (const { server, operation, note } of missing) this.#use(server, operation, { note });
    return missing.length === 0;
  }

  /** Forgets the gaps that were due to the start of the cluster. */
  begin() {
    this.#seen = { receiver: [], third: [] };
  }

  sendNext() {
    const number = this.#sent++;
    for (const [kind, operation] of this.#kinds) {
      const outcomes = this.#outcomes[kind];
      outcomes.push(undefined);
      this.#use("sender", operation, { note: `${kind} ${number}` }).then((outcome) => (outcomes[number] = outcome));
    }
  }

  /** Whether the receiver's client has received a note that was sent during the outage or later. */
  hasCaughtUp() {
    return this.#kinds.every(([kind]) => numbersOf(this.#seen.receiver, kind).at(-1) >= this.#firstHeld);
  }

  /** Resolves once the join has been started. The room `joined` will show that it has been executed. */
  async join() {
    if (this.#row.rooms) await this.#start("sender", "join", { rooms: ["red", "joined"] });
  }

  async leave() {
    this.#firstHeld = this.#sent;
    if (this.#row.rooms) await this.#start("third", "leave", { rooms: ["red"] });
  }

  /** The operation may wait for the outage to end, but its worker answers the next request at once. */
  #start(server, operation, args) {
    this.#use(server, operation, args);
    return this.#cluster.workers[server][this.#row.from.split(" ")[0]].expect("clock");
  }

  /** Sends a note that reaches a client only if the join has been executed and, with stamps, the leave has prevailed. */
  probe() {
    const except = this.#row.isUnstamped ? [] : ["red"];
    if (this.#row.rooms) this.#use("third", "send", { note: "probe", room: "joined", except });
  }

  /** Returns the promises that have been broken, or have not been kept yet. */
  violations() {
    return [...CLIENTS.flatMap((client) => this.#judgeClient(client)), ...this.#judgeSender()];
  }

  #judgeClient(client) {
    const expected = this.#fault[client];
    const { needsFailed, needsGap, permitsGap, permitsLoss } =
      typeof expected === "function" ? expected(this.#row) : expected;
    const found = [];
    const seen = this.#seen[client];
    const report = (problem, numbers) =>
      numbers.length > 0 && found.push(`the ${client}'s client ${problem}:${format(numbers)}`);
    const missing = (kind, isNeeded = () => true) => {
      const arrived = new Set(numbersOf(seen, kind));
      return [...this.#outcomes[kind].keys()].filter((it) => !arrived.has(it) && isNeeded(this.#outcomes[kind][it]));
    };
    const hasSucceeded = (outcome) => outcome !== undefined && !outcome.error;

    for (const [kind] of this.#kinds) {
      const numbers = numbersOf(seen, kind);
      const misplaced = numbers.filter((number, index) => number <= numbers[index - 1]);
      report(`got a ${kind} twice or out of order`, misplaced);
    }
    const hasGap = seen.includes("gap");
    if (hasGap && !permitsGap) found.push(`the ${client}'s client got a gap`);
    if (!hasGap && needsGap) found.push(`the ${client}'s client got no gap`);
    if (!(hasGap && permitsLoss)) {
      const lost = missing("message", (outcome) => needsFailed || !outcome?.error);
      report(hasGap ? "missed messages" : "missed messages, without a gap", lost);
    }
    report("missed calls that succeeded", missing("call", hasSucceeded));
    if (client === "third" && needsFailed) report("missed calls", missing("call"));
    if (this.#row.rooms && this.#hadOutage && !seen.includes("probe"))
      found.push(`the ${client}'s client missed the join, or is in the room that it left later`);
    return found;
  }

  /** After an outage, the interface works again. */
  #judgeSender() {
    if (!this.#hadOutage) return [];
    const found = [];
    for (const [kind] of this.#kinds) {
      const last = this.#outcomes[kind].at(-1);
      if (!last || last.error) found.push(`the last ${kind} did not succeed: ${last?.error ?? "it is pending"}`);
    }
    if (this.#row.callsWait) {
      const { call } = this.#outcomes;
      const failed = [...call.keys()].filter((it) => (call[it] ? call[it].error : it >= this.#firstHeld));
      if (failed.length > 0) found.push(`calls did not wait for the outage, and then succeed:${format(failed)}`);
    }
    return found;
  }
}
