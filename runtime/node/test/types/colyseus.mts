// The presence and the driver fit each supported version of Colyseus. Compiled, and never run.
import type * as v18 from "@colyseus/core";
import type * as v15 from "colyseus-core-0.15";
import type * as v16 from "colyseus-core-0.16";
import type * as v17 from "colyseus-core-0.17";
import { type Gap, HeadcountDriver, HeadcountPresence, gapTopic } from "headcount/colyseus";

const presence = new HeadcountPresence();
const driver = new HeadcountDriver(presence);

({ presence, driver }) satisfies v15.ServerOptions;
({ presence, driver }) satisfies v16.ServerOptions;
({ presence, driver }) satisfies v17.ServerOptions;
({ presence, driver }) satisfies v18.ServerOptions;

// @ts-expect-error -- the result may be null, although 0.15 declares otherwise
(await presence.hget("key", "field")).length.toFixed();

declare const room: v18.Room;
await room.presence.subscribe(gapTopic("gifts"), ({ missed }: Gap) => missed?.toFixed());

export class Subclass extends HeadcountPresence {
  override hget(key: string, field: string): Promise<string | null> {
    return super.hget(key, field);
  }
}

declare const server: v15.Server | v16.Server;
server.onShutdown(() => presence.shutdown());

// @ts-expect-error -- fails if the declarations of 0.15 were not found, and its types are `any`
presence satisfies v15.MatchMakerDriver;
// @ts-expect-error -- the same for 0.16
presence satisfies v16.MatchMakerDriver;
