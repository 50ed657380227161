// The check at startup of everything that the other files in this folder use of Colyseus and its schema library.
//
// A new minor version of Colyseus or major version of the schema library is refused until those files have been checked
// against it. Within a version, each member is checked: the tables are typed so that none can be left out.
import fs from "node:fs";
import path from "node:path";

import { createError } from "../../../errors.js";
import { INSTALL_PEERS, loadPeer, peerVersion, resolvePeer, unsupportedBuild } from "../../peers.js";
import { findCallSite } from "../call-site.js";
import {
  CLIENT,
  CLOSE,
  type Client,
  type Clock,
  type Delayed,
  FRAME,
  type FrameEncoder,
  type InputController,
  LOBBY_TOPIC,
  type Lobby,
  MATCHMAKER,
  type MatchMaker,
  type MessageEvents,
  type Reconnection,
  type Room,
  type RoomMembers,
  type Serializer,
  classChain,
  ignore,
} from "./core.js";
import {
  type Encoder,
  MARKER,
  OPERATION,
  type Ref,
  type SchemaLibrary,
  type Tree,
  type View,
  fieldsOf,
  idOf,
  library,
  needsDenseIndexes,
  nextIndex,
} from "./schema.js";

const SUPPORTED = {
  "@colyseus/core": { pattern: /^0\.1[78]\./, text: "0.17 and 0.18" },
  "@colyseus/schema": { pattern: /^[45]\./, text: "4 and 5" },
};

type Peer = keyof typeof SUPPORTED;

/**
 * How to check a member. `own`: a new object has it. `used`: it is assigned later, so the library's code must name it.
 * `none`: this version lacks it, and durable rooms do without.
 */
type Check = "own" | "used" | "none";

/** The exports of `@colyseus/core` that the check needs. */
interface Core extends Record<"ClientState" | "CloseCode" | "Protocol", object> {
  getMessageBytes?: object;
  Deferred: new () => object;
  LobbyRoom: new () => object;
  SchemaSerializer: new () => object;
}

/** The exports of `@colyseus/schema` that only the check needs. */
interface SchemaExports {
  Encoder: new (state: Ref) => Encoder;
  OPERATION: object;
  type(type: unknown): (prototype: object, name: string) => void;
}

const checkedRoomClasses = new WeakSet<object>();

/** Refuses libraries that durable rooms were not written for. Returns the version of Colyseus. */
export function checkLibraries(roomClass: unknown): string {
  for (const [name, { pattern, text }] of Object.entries(SUPPORTED)) {
    const version = peerVersion(name as Peer);
    if (!pattern.test(version))
      throw createError(
        "BADOPTION",
        `durable rooms support ${name} ${text}, but ${version} is installed; install a supported version, or upgrade headcount`,
      );
  }
  const base =
    typeof roomClass === "function"
      ? classChain(roomClass).find(({ prototype }) => Object.hasOwn(prototype, "hasReachedMaxClients"))
      : undefined;
  if (!base)
    throw createError("BADOPTION", "the first argument of durable must be a class that extends the Room of Colyseus");
  const version = peerVersion("@colyseus/core");
  if (!checkedRoomClasses.has(base)) {
    const core = classChain(base).at(-1) as new () => Room;
    refuseBundled(core);
    checkSchema();
    checkCore(core, version.startsWith("0.17.") ? "none" : "own");
  }
  checkedRoomClasses.add(base);
  return version;
}

export function checkMatchMaker(matchMaker: object): void {
  const table: Record<keyof MatchMaker, Check> = {
    state: "own",
    processId: "own",
    driver: "own",
    presence: "own",
    publicAddress: "own",
    onReady: "own",
    stats: "own",
    getAllHandlers: "own",
    getLocalRoomById: "own",
    handleCreateRoom: "own",
    reserveSeatFor: "own",
    buildSeatReservation: "own",
  };
  const peer = "@colyseus/core";
  checkMembers(peer, "matchMaker", matchMaker, table);
  checkMembers(peer, "matchMaker.stats", (matchMaker as MatchMaker).stats, { local: "own" });
  checkMembers(peer, "matchMaker.stats.local", (matchMaker as MatchMaker).stats.local, { ccu: "own" });
  checkConstants(peer, "MatchMakerState", (matchMaker as { MatchMakerState?: object }).MatchMakerState, MATCHMAKER);
  checkSource(peer, "MatchMaker", [
    "`$${",
    "`p:${",
    "__init",
    "_listing",
    "handler.klass",
    "handler.options",
    "devMode",
  ]);
  checkSource(peer, "matchmaker/Lobby", [`"${LOBBY_TOPIC}"`, ",1`"]);
}

/**
 * In a bundle, Colyseus' timers look like the game's, and its schema classes are not the installed ones, with which a
 * room is restored. The stack of a call from a room's method shows where its code is.
 */
function refuseBundled(roomClass: new () => Room): void {
  const room = new roomClass() as Room & { hasReachedMaxClients(): boolean };
  const { clients } = room;
  const get = (): unknown => {
    if (!findCallSite(get)) return clients;
    throw createError("BADOPTION", `durable rooms cannot run on a bundled Colyseus; ${INSTALL_PEERS}`);
  };
  Object.defineProperty(room, "clients", { get }).hasReachedMaxClients();
}

/** `since18` is the check for the members that Colyseus 0.18 has added. */
function checkCore(roomClass: new () => Room, since18: Check): void {
  const peer = "@colyseus/core";
  const core = loadPeer(peer) as Core;
  const source = String(roomClass);
  const room = new roomClass();
  // The first releases of 0.18 have no unreliable patches.
  const unreliable: Check = "broadcastUnreliablePatch" in room ? "own" : "none";
  const roomTable: Record<keyof RoomMembers, Check> = {
    roomId: "own",
    roomName: "own",
    locked: "own",
    state: "used",
    maxClients: "own",
    autoDispose: "own",
    patchRate: "own",
    unreliablePatchRate: unreliable,
    maxMessagesPerSecond: "own",
    seatReservationTimeout: "own",
    // Later releases of 0.18 have it.
    autoBatchMessages: "none",
    clock: "own",
    clients: "own",
    // The matchmaker assigns it.
    presence: "none",
    onBeforeShutdown: "own",
    onMessage: "own",
    onMessageBytes: "own",
    onMessageEvents: "own",
    setSimulationInterval: "own",
    setTimestep: since18,
    setFixedTimestep: since18,
    lock: "own",
    disconnect: "own",
    broadcastPatch: "own",
    setMatchmaking: "own",
    allowReconnection: "own",
    hasReservedSeat: "own",
    checkReconnectionToken: "own",
    sendFullState: "own",
    __init: "own",
    _listing: "used",
    _lockedExplicitly: "own",
    _events: "own",
    _serializer: "own",
    _inputController: since18 === "own" ? "used" : "none",
    _reservedSeats: "own",
    _reservedSeatTimeouts: "own",
    _reconnections: "own",
    _autoDisposeTimeout: "used",
    _reserveSeat: "own",
    _onJoin: "own",
    _onLeave: "own",
    _onMessage: "own",
  };
  checkMembers(peer, "Room", room, roomTable, source);
  checkSource(peer, "Room", [
    `emit("join"`,
    `emit("leave"`,
    `once("dispose"`,
    `emit("disconnect"`,
    "skipHandshake",
    "onleave",
    "Object.keys(this._reservedSeats)",
  ]);
  checkMembers(peer, "Room.clients", room.clients, { delete: "own" });
  checkMembers(peer, "Room.onMessageEvents", room.onMessageEvents, { events: "own", emit: "own" } satisfies Record<
    keyof MessageEvents,
    Check
  >);
  checkMembers(peer, "Clock", room.clock, {
    elapsedTime: "own",
    currentTime: "own",
    delayed: "own",
    tick: "own",
    setTimeout: "own",
    setInterval: "own",
    duration: "own",
  } satisfies Record<keyof Clock, Check>);
  checkMembers(peer, "Delayed", room.clock.setTimeout(ignore, 0), {
    active: "own",
    time: "own",
    elapsedTime: "own",
    clear: "own",
  } satisfies Record<keyof Delayed, Check>);
  // A transport defines the class of clients. `send` and `sendBytes` are documented.
  const clientTable: Record<Exclude<keyof Client, "send" | "sendBytes">, Check> = {
    sessionId: "used",
    reconnectionToken: "used",
    state: "used",
    readyState: "used",
    ref: "used",
    auth: "used",
    userData: "used",
    view: "used",
    _enqueuedMessages: "used",
    enqueueRaw: "used",
    raw: "used",
    leave: "used",
  };
  checkMembers(peer, "Client", {}, clientTable, source);
  checkMembers(peer, "getMessageBytes", core.getMessageBytes ?? {}, { raw: "own" } satisfies Record<
    keyof FrameEncoder,
    Check
  >);
  checkMembers(peer, "Deferred", new core.Deferred(), {
    then: "own",
    catch: "own",
    resolve: "own",
    reject: "own",
  } satisfies Record<keyof Reconnection, Check>);
  checkMembers(
    peer,
    "SchemaSerializer",
    new core.SchemaSerializer(),
    { encoder: "used", applyPatches: "own", applyUnreliablePatches: unreliable } satisfies Record<
      keyof Serializer,
      Check
    >,
    String(core.SchemaSerializer),
  );
  checkMembers(
    peer,
    "LobbyRoom",
    new core.LobbyRoom(),
    { clientOptions: "own", unsubscribeLobby: "used", filterItemsForClient: "own" } satisfies Record<
      keyof Lobby,
      Check
    >,
    String(core.LobbyRoom),
  );
  if (since18 === "own")
    checkSource(
      peer,
      "input/RoomInput",
      Object.values({
        options: "this.options.ctor",
        allocate: "allocate(",
        register: "register(",
        freeze: "freeze(",
      } satisfies Record<keyof InputController, string>),
    );
  checkConstants(peer, "ClientState", core.ClientState, CLIENT);
  checkConstants(peer, "CloseCode", core.CloseCode, CLOSE);
  checkConstants(peer, "Protocol", core.Protocol, FRAME);
}

function checkSchema(): void {
  const peer = "@colyseus/schema";
  const schema = library() as SchemaLibrary & SchemaExports;
  const [only4, since5]: [Check, Check] = needsDenseIndexes() ? ["used", "none"] : ["none", "own"];
  const source = fs.readFileSync(resolvePeer(peer), "utf8");
  const exportTable: Record<keyof typeof schema, Check> = {
    Schema: "own",
    MapSchema: "own",
    ArraySchema: "own",
    SetSchema: "own",
    CollectionSchema: "own",
    StreamSchema: since5,
    StateView: "own",
    $changes: "own",
    $refId: "own",
    encode: "own",
    decode: "own",
    Encoder: "own",
    OPERATION: "own",
    type: "own",
  };
  checkMembers(peer, "exports", schema, exportTable);
  checkMembers(peer, "Schema", schema.Schema, { initialize: "own" });
  checkConstants(peer, "OPERATION", schema.OPERATION, OPERATION);
  for (const [name, value] of Object.entries(MARKER))
    if (!source.includes(`${name} = ${String(value)}`)) throw unsupportedBuild(peer, name);

  class Sample extends schema.Schema {}
  const collections = {
    map: new schema.MapSchema(),
    set: new schema.SetSchema(),
    collection: new schema.CollectionSchema(),
  };
  for (const kind of Object.keys(collections)) schema.type({ [kind]: "string" })(Sample.prototype, kind);
  if (
    String(fieldsOf(Sample).map(({ name, index, kind, primitive }) => [name, index, kind, primitive])) !==
    "map,0,map,string,set,1,set,string,collection,2,collection,string"
  )
    throw unsupportedBuild(peer, "metadata of fields");
  const encoder = new schema.Encoder(Object.assign(new Sample(), collections));
  checkMembers(peer, "Encoder", encoder, {
    hasChanges: "own",
    hasUnreliableChanges: since5,
    context: "own",
    root: "own",
    discardChanges: "own",
  } satisfies Record<keyof Encoder, Check>);
  checkMembers(peer, "TypeContext", encoder.context, { schemas: "own" } satisfies Record<
    keyof Encoder["context"],
    Check
  >);
  checkMembers(peer, "Root", encoder.root, {
    nextUniqueId: "own",
    changeTrees: "own",
    refCount: "own",
  } satisfies Record<keyof Encoder["root"], Check>);
  checkMembers(peer, "ChangeTree", encoder.root.changeTrees[idOf(collections.map)] ?? {}, {
    ref: "own",
    isFiltered: "own",
    isStreamCollection: since5,
    parent: "own",
  } satisfies Record<keyof Tree, Check>);
  const view = new schema.StateView(true);
  // The first releases of version 5 have no open fields.
  const openFields: Check = "isFieldOpen" in view || "_openField" in view ? "own" : "none";
  const viewTable: Record<keyof View, Check> = {
    iterable: "own",
    items: "own",
    changes: "own",
    has: "own",
    hasTag: "own",
    add: "own",
    subscribe: since5,
    isSubscribed: since5,
    markVisible: since5,
    addTag: since5,
    _bindRoot: since5,
    _setSubscribed: since5,
    isFieldOpen: openFields,
    _openField: openFields,
    visible: only4,
    tags: only4,
  };
  checkMembers(peer, "StateView", view, viewTable, String(schema.StateView));

  const { map, set, collection } = collections as unknown as Record<
    keyof typeof collections,
    Ref & Record<"add" | "set", (...args: string[]) => void>
  >;
  map.set("key", "value");
  for (const each of [set, collection]) each.add("value");
  for (const each of needsDenseIndexes() ? [set, collection] : [map, set, collection])
    if (nextIndex.get(each) !== 1) throw unsupportedBuild(peer, `index counter of ${each.constructor.name}`);
  if (since5 === "own" && !String(schema.StreamSchema).includes("$nextPosition"))
    throw unsupportedBuild(peer, "index counter of StreamSchema");
}

function checkMembers(peer: Peer, owner: string, sample: object, table: Record<string, Check>, source = ""): void {
  for (const [name, check] of Object.entries(table)) {
    const isPresent = check === "none" || (check === "own" ? name in sample : new RegExp(`\\.${name}\\b`).test(source));
    if (!isPresent) throw unsupportedBuild(peer, `${owner}.${name}`);
  }
}

function checkConstants(peer: Peer, owner: string, actual: object | undefined, expected: Record<string, number>): void {
  for (const [name, value] of Object.entries(expected))
    if ((actual as Record<string, unknown> | undefined)?.[name] !== value)
      throw unsupportedBuild(peer, `${owner}.${name}`);
}

/** For the names of topics and events, and for modules that the package does not export. */
function checkSource(peer: Peer, module: string, texts: string[]): void {
  const main = resolvePeer(peer);
  const file = path.join(path.dirname(main), module + path.extname(main));
  const source = fs.existsSync(file) ? fs.readFileSync(file, "utf8") : "";
  for (const text of texts) if (!source.includes(text)) throw unsupportedBuild(peer, `use of ${text} in ${module}`);
}
