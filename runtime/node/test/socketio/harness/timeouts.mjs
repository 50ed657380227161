// Timeouts of Socket.IO and of the adapter that a loaded machine does not reach.
import { Reconciliation } from "../../../dist/socketio/delivery/reconciliation.js";
import { Servers } from "../../../dist/socketio/membership/servers.js";
import { HUNG_MS } from "../../harness/until.mjs";

export const SERVER_OPTIONS = { pingTimeout: HUNG_MS, connectTimeout: HUNG_MS };

const REPLY_TIMEOUT_MS = 30_000;

/**
 * Makes the adapters in this process wait longer for each other's greetings, offsets and missed packets. No option sets
 * these timeouts, which are as short as a second because a client is waiting.
 */
export function extendReplyTimeouts() {
  const { request } = Servers.prototype;
  Servers.prototype.request = function (send, timeout, ...rest) {
    return request.call(this, send, Math.max(timeout, REPLY_TIMEOUT_MS), ...rest);
  };
  const { finished } = Reconciliation.prototype;
  Reconciliation.prototype.finished = function () {
    return finished.call(this, REPLY_TIMEOUT_MS);
  };
}
