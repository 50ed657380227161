// Claims on room ids, which decide which process creates a room when several try at once.
import type { Member, Node } from "../../node.js";

/** A claim is short-lived: only processes that handle the same request claim the same room, within seconds. */
const CLAIM_TTL_SECONDS = 10;

export const claimKey = (roomId: string): string => `headcount:colyseus:claim:${roomId}`;

const holderName = ({ name, incarnation }: Member): string => `${name} ${incarnation}`;

/**
 * Claims a room id, and resolves with whether this node got it. Atomic commands cannot write ephemeral entries, so a
 * claim names its holder, and is taken over if that node is no longer up.
 */
export async function claim(node: Node, roomId: string): Promise<boolean> {
  const { presence } = node;
  const key = claimKey(roomId);
  const me = holderName(node.me());
  if (await presence.setNx(key, me, CLAIM_TTL_SECONDS)) return true;

  // The holder is unknown if the claim has not been replicated here yet.
  const holder = await presence.get(key);
  if (!holder || node.members().some((member) => member.state === "up" && holderName(member) === holder)) return false;
  if (!(await presence.compareAndSet(key, holder, me))) return false;
  await presence.expire(key, CLAIM_TTL_SECONDS);
  return true;
}
