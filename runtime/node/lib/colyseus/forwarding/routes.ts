// Routing of forwarded WebSockets: which process has a room, and where that process accepts forwarded connections.
//
// A process announces only a port. The host is always the address of its cluster member, so no entry in the data can
// direct a connection to a machine outside the cluster.
import { fastPaths } from "../../native/index.js";
import type { Member, Node } from "../../node.js";

/** The hash of announcements, by Colyseus process id. Its fields are ephemeral. */
const ANNOUNCEMENTS_KEY = "headcount:colyseus:forwarding";

interface Announcement {
  version: 1;
  node: string;
  port: number;
  /** A random value that a forwarded connection must present, to show that it comes from a cluster member. */
  secret: string;
}

/** Where to forward the clients of one process. */
export interface Route {
  processId: string;
  member: Member;
  host: string;
  port: number;
  secret: string;
}

/** Splits `ip:port` or `[ip]:port`. The second part may be a port range. */
export function splitAddress(address: string): [host: string, ports: string] {
  const colon = address.lastIndexOf(":");
  return [address.slice(0, Math.max(colon, 0)).replace(/^\[(.*)]$/, "$1"), address.slice(colon + 1)];
}

export function announce(node: Node, processId: string, port: number, secret: string): void {
  const announcement: Announcement = { version: 1, node: node.me().name, port, secret };
  fastPaths.hsetBeyondMemoryLimit(
    node.presence.owned().handle,
    ANNOUNCEMENTS_KEY,
    processId,
    JSON.stringify(announcement),
  );
}

export async function withdraw(node: Node, processId: string): Promise<void> {
  await node.presence.hdel(ANNOUNCEMENTS_KEY, processId);
}

/** Returns the route to a process, if it has announced one and its node is up. */
export function findRoute(node: Node, processId: string): Route | undefined {
  const announcement = parseAnnouncement(fastPaths.hget(node.presence.handle, ANNOUNCEMENTS_KEY, processId));
  if (!announcement) return undefined;
  const member = node.members().find(({ name, state }) => name === announcement.node && state === "up");
  return (
    member && {
      processId,
      member,
      host: splitAddress(member.address)[0],
      port: announcement.port,
      secret: announcement.secret,
    }
  );
}

function parseAnnouncement(text: string | null): Announcement | undefined {
  try {
    const { version, node, port, secret } = JSON.parse(text ?? "{}") as Record<string, unknown>;
    const isPort = typeof port === "number" && Number.isInteger(port) && port > 0 && port <= 65_535;
    const isValid =
      version === 1 && typeof node === "string" && isPort && typeof secret === "string" && /^\w+$/.test(secret);
    return isValid ? { version, node, port, secret } : undefined;
  } catch {
    return undefined;
  }
}
