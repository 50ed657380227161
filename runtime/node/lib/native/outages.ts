// Calls that are often not awaited, because they fail only in an outage.
import type { HeadcountError } from "../errors.js";
import { warnRarely } from "../warnings.js";

/** In an outage the call still rejects, but as a handled rejection, which does not end the process. */
export function tolerateOutage<Result>(
  call: Promise<Result>,
  isOutage: (error: HeadcountError) => boolean,
): Promise<Result> {
  const result = call.catch((error: unknown) => {
    if (error && isOutage(error as HeadcountError)) {
      result.catch(() => undefined);
      warnRarely("failed message or update", `a message or an update has failed: ${(error as Error).message}`);
    }
    throw error;
  });
  return result;
}
