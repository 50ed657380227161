// The replicated keys of durable rooms. They are persisted with `dataDir`, so they are a stored format, version 1.
//
// As for hosted actors, each room has a *claim* that names its host's term and is changed only by `compareAndSet`, and
// its snapshots are stored by *epoch*, which grows with each new host. A late write of an earlier host is never read.
import type { HeadcountError } from "../../errors.js";
import type { Ending, Presence } from "../../presence.js";

const PREFIX = "headcount:colyseus:durable:1:";
const CLAIM_PREFIX = `${PREFIX}claim:`;

/** The set of `BIRTH:ID` for all rooms with snapshots. A member is added before the claim and removed after it. */
const INDEX_KEY = `${PREFIX}rooms`;

/** By term, each host's `HostInfo` as JSON. The fields are ephemeral. */
const HOSTS_KEY = `${PREFIX}hosts`;

const claimKey = (roomId: string): string => CLAIM_PREFIX + roomId;
const snapshotsKey = (member: string): string => `${PREFIX}saved:${member}`;
const memberOf = ({ birth, roomId }: Pick<Claim, "birth" | "roomId">): string => `${birth}:${roomId}`;

/** How long a save waits for the other nodes, so that an unresponsive one delays a join by no more than this. */
const REPLICATION_TIMEOUT_MS = 500;

export interface HostInfo {
  processId: string;
  /** The room names that the host can adopt. A host that is shutting down has none. */
  names: string[];
}

export interface ClaimFields {
  roomId: string;
  /** The name under which the room's class is defined. */
  name: string;
  /** Distinguishes the room from earlier ones with the same id. */
  birth: string;
  epoch: number;
  /** The term of the room's host, or `null` if the room has been released. */
  term: string | null;
  /** Whether the host could reach no more than half of the nodes when it made the claim. */
  isDoubtful: boolean;
  /** The terms of the hosts that failed to restore the room. */
  failedOn: string[];
}

export type Claim = Readonly<ClaimFields & { text: string }>;

export function makeClaim({ roomId, name, birth, epoch, term, isDoubtful, failedOn }: ClaimFields): Claim {
  const fields = { roomId, name, birth, epoch, term, isDoubtful, failedOn };
  return { ...fields, text: JSON.stringify(fields) };
}

/** Returns the next epoch. The sides of a partition use odd and even ones, so their snapshots stay apart. */
export function nextEpoch(epoch: number, isDoubtful: boolean): number {
  return epoch + ((epoch % 2 === 0) === isDoubtful ? 2 : 1);
}

export class RoomStore {
  readonly presence: Presence;
  readonly #acknowledged: Presence;

  constructor(presence: Presence) {
    this.presence = presence;
    this.#acknowledged = presence.acknowledged("all", REPLICATION_TIMEOUT_MS);
  }

  /** Reads a claim from the local replica. Throws if the key holds something else. */
  async claim(roomId: string): Promise<Claim | undefined> {
    const text = await this.presence.get(claimKey(roomId));
    if (text === null) return undefined;
    const fields = JSON.parse(text) as Partial<ClaimFields> | null;
    if (fields?.roomId === roomId && Number.isSafeInteger(fields.epoch) && Array.isArray(fields.failedOn)) return { ...(fields as ClaimFields), text };
    throw new Error(`the key ${claimKey(roomId)} does not hold a claim; delete it`);
  }

  /** Atomically replaces, creates or deletes a claim. Resolves with `false` if the stored claim is not `old`. */
  replaceClaim(roomId: string, old: Claim | undefined, next: Claim | undefined): Promise<boolean> {
    return this.presence.compareAndSet(claimKey(roomId), old?.text ?? null, next?.text ?? null);
  }

  watchClaims(onChange: (roomId: string) => void, onGap: () => void): Promise<Ending> {
    return this.presence.watch(CLAIM_PREFIX, ({ key }) => onChange(key.slice(CLAIM_PREFIX.length)), { prefix: true, gap: onGap });
  }

  async index(): Promise<Pick<Claim, "birth" | "roomId">[]> {
    return (await this.presence.smembers(INDEX_KEY)).map((member) => {
      const colon = member.indexOf(":");
      return { birth: member.slice(0, colon), roomId: member.slice(colon + 1) };
    });
  }

  async addToIndex(claim: Claim): Promise<void> {
    await this.presence.sadd(INDEX_KEY, memberOf(claim));
  }

  /** Writes a snapshot. With `waits`, resolves with whether all reachable nodes have confirmed it in time. */
  async save(claim: Claim, snapshot: string, waits: boolean): Promise<boolean> {
    try {
      await (waits ? this.#acknowledged : this.presence).hset(snapshotsKey(memberOf(claim)), String(claim.epoch), snapshot);
      return waits;
    } catch (error) {
      if ((error as HeadcountError).outcome === "unconfirmed") return false;
      throw error;
    }
  }

  /** Returns the latest snapshot of an earlier epoch, and all epochs that the next snapshot supersedes. */
  async load(claim: Claim): Promise<{ text: string | undefined; epochs: string[] }> {
    const snapshots = await this.presence.hgetall(snapshotsKey(memberOf(claim)));
    const epochs = Object.keys(snapshots).filter((epoch) => Number(epoch) < claim.epoch);
    return { text: snapshots[String(Math.max(...epochs.map(Number)))], epochs };
  }

  async deleteEpochs(claim: Claim, epochs: string[]): Promise<void> {
    if (epochs.length > 0) await this.presence.hdel(snapshotsKey(memberOf(claim)), ...epochs);
  }

  async deleteSnapshots(room: Pick<Claim, "birth" | "roomId">): Promise<void> {
    const member = memberOf(room);
    await this.presence.del(snapshotsKey(member));
    await this.presence.srem(INDEX_KEY, member);
  }

  /** Returns the hosts by term. One whose node is down is not included. */
  async hosts(): Promise<Map<string, HostInfo>> {
    return new Map(Object.entries(await this.presence.hgetall(HOSTS_KEY)).map(([term, info]) => [term, JSON.parse(info) as HostInfo]));
  }

  async announce(term: string, info: HostInfo): Promise<void> {
    const text = JSON.stringify(info);
    if ((await this.presence.hget(HOSTS_KEY, term)) !== text) await this.presence.owned().hset(HOSTS_KEY, term, text);
  }

  async withdraw(term: string): Promise<void> {
    await this.presence.hdel(HOSTS_KEY, term);
  }
}
