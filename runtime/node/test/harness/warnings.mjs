// The warnings of this process.
import { until } from "./processes.mjs";

/** Resolves once a warning that matches the pattern has been emitted after this call. Other warnings are ignored. */
export async function nextWarning(pattern) {
  let isEmitted = false;
  const listener = ({ message }) => (isEmitted ||= pattern.test(message));
  process.on("warning", listener);
  await until(() => isEmitted).finally(() => process.off("warning", listener));
}
