// A cluster with one voter, whose other nodes reach each other but have no leader while that is stopped.
import { startNode } from "./nodes.mjs";
import { until } from "./until.mjs";

/** The options of all nodes of that cluster. */
export const ONE_VOTER = { voters: ["voter"] };

/** Starts the voter, or with the addresses of running nodes restarts it. */
export const startVoter = (context, seeds = []) =>
  startNode({ ...ONE_VOTER, name: "voter", seeds }).then((voter) => (context.after(() => voter.kill()), voter));

/** Waits until an atomic command succeeds, or with `false` until it is refused. */
export const waitForLeader = (command, hasLeader = true) =>
  until(
    () =>
      command().then(
        () => true,
        ({ message }) => (/TRYAGAIN/.test(message) ? false : message),
      ),
    hasLeader,
  );
