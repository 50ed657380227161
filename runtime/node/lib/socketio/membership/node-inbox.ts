// The topic that all servers of a node share, so that a sender's messages stay in order across namespaces.
//
// Each payload starts with the run id of its recipient.
import type { Node } from "../../node.js";
import type { Ending } from "../../data/presence.js";
import { type Encoded, toBuffer } from "../protocol/codec.js";
import { nodeTopic } from "../protocol/names.js";

/** The length of a run id, which is ASCII. */
export const RUN_ID_BYTES = 8;

export interface Recipient {
  message(payload: Encoded): void;
  /** Messages to some server of this node were dropped. */
  overflow(): void;
}

interface NodeInbox {
  recipients: Map<string, Recipient>;
  subscription: Promise<Ending>;
}

const inboxes = new WeakMap<Node, NodeInbox>();

/** Addresses a payload to a run. */
export function addressTo(runId: string, payload: Encoded): Encoded {
  if (typeof payload === "string") return runId + payload;
  const bytes = Buffer.allocUnsafe(RUN_ID_BYTES + payload.length);
  bytes.write(runId, "latin1");
  payload.copy(bytes, RUN_ID_BYTES);
  return bytes;
}

/** Receives the messages for a run, until the result is ended. */
export async function listenOnNode(node: Node, nodeName: string, runId: string, recipient: Recipient): Promise<Ending> {
  const inbox = inboxes.get(node) ?? open(node, nodeName);
  inboxes.set(node, inbox);
  inbox.recipients.set(runId, recipient);
  const release = (): boolean => inbox.recipients.delete(runId) && inbox.recipients.size === 0 && inboxes.delete(node);
  try {
    const subscription = await inbox.subscription;
    const end = (): void => {
      if (release()) subscription.end();
    };
    return { end };
  } catch (error) {
    release();
    throw error;
  }
}

function open(node: Node, nodeName: string): NodeInbox {
  const recipients = new Map<string, Recipient>();
  const receive = (addressed: Encoded): void => {
    // Batches and binary attachments can be valid text too.
    if (typeof addressed === "string" && addressed[RUN_ID_BYTES] === "[")
      recipients.get(addressed.slice(0, RUN_ID_BYTES))?.message(addressed.slice(RUN_ID_BYTES));
    else {
      const bytes = toBuffer(addressed);
      recipients.get(bytes.toString("latin1", 0, RUN_ID_BYTES))?.message(bytes.subarray(RUN_ID_BYTES));
    }
  };
  const gap = (missed: number | undefined): void => {
    // A gap of unknown size is reported on each server's own topic too.
    if (missed !== undefined) for (const recipient of recipients.values()) recipient.overflow();
  };
  return {
    recipients,
    subscription: node.presence
      .raw()
      .subscribe(nodeTopic(nodeName), receive, { isInternal: true, prefersText: true, gap }),
  };
}
