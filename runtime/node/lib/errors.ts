// The errors that the package throws.

/** An error with a Redis or headcount error code, such as `WRONGTYPE`, `TRYAGAIN` or `CLOSED`. */
export type HeadcountError = Error & {
  code: string;
  /**
   * Set if a failed command has or may have taken effect. `unconfirmed`: the write was applied and is still being
   * replicated, but too few nodes acknowledged it in time. `unknown`: the atomic command may or may not have run.
   */
  outcome?: "unconfirmed" | "unknown";
};

export function createError(code: string, message: string): HeadcountError {
  return Object.assign(new Error(message), { code });
}
