// The errors that the package throws.

/**
 * An error with a Redis or headcount error code. Compare its `code`, not its message.
 *
 * - `WRONGTYPE`, `OOM`, `TRYAGAIN` and `ERR` are the same as in Redis.
 * - `CLOSED`: the node has left, or the handle has ended.
 * - `NOTSAVED`: `save` found too few persistent nodes, or a disk failed or timed out. The writes remain.
 * - `DATALOST`: the node has left, but it may have had the only copy of the data, and could not save it.
 * - `NODEUP`, `VOTER` and `NOSUCHNODE`: `forget` has refused a name.
 * - `BADOPTION`: an option or an argument is invalid, unknown or surplus, or a value has no JSON form.
 * - `NOSTART`: the node could not start.
 * - `BACKEND`: Redis is unreachable or has refused the call.
 * - `UNSUPPORTED`: the call needs a cluster, but the node's backend is Redis.
 * - `InvalidArg`: a key or value has an unsupported type.
 * - `NOTRESUMED`: a roster has refused to resume a session. The error is a `ResumeRefusal`.
 * - `EMPTYROSTER`: `setInfo` was called on a roster without a session.
 * - `NOTSENT`: a request or an `Emitter` call was not executed.
 * - `UNKNOWN`: such a call may have been executed.
 *
 * Actors and matchmaking have further codes.
 */
export type HeadcountError = Error & {
  code: string;
  /**
   * Set if a failed command has or may have taken effect. `unconfirmed`: the write was applied and is still being
   * replicated, but too few nodes acknowledged it in time. `unknown`: the atomic command, or the call to Redis, may
   * or may not have run.
   *
   * It is not set for `TRYAGAIN`, which can always be retried. A pop may then have removed an element, which this node
   * puts back unless it stops first.
   */
  outcome?: "unconfirmed" | "unknown";
};

/** @internal Whether an atomic command has failed because no leader has answered it. It may have been executed. */
export const needsLeader = ({ code, outcome }: HeadcountError): boolean => code === "TRYAGAIN" || outcome === "unknown";

export function createError(code: string, message: string): HeadcountError {
  return Object.assign(new Error(message), { code });
}
