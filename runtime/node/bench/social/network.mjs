// A private network namespace, in which all traffic can be counted and delayed.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";

import { median } from "../processes.mjs";

const DEVICE = "delay";
/** A packet for `dial` returns from the device as a packet for `listen`. */
const DELAYED_HOSTS = { listen: "10.0.0.1", dial: "10.0.0.2" };
const PINGS = 200;

const ip = (command) => execFileSync("ip", command.split(" "));

/** The options of `fork` for a process in a new namespace. */
export const IN_NEW_NETWORK = { execPath: "unshare", execArgv: ["--map-root-user", "--net", process.execPath] };

export const isNewNetwork = () => Object.keys(os.networkInterfaces()).length === 0;

/** Prepares the new namespace of this process. Returns the host on which servers listen, and the one to dial. */
export async function setUpNetwork(delayMicroseconds) {
  if (!isNewNetwork()) throw new Error("this is not a new network; run social.mjs");
  ip("link set lo up");
  // BBR would pace small writes.
  fs.writeFileSync("/proc/sys/net/ipv4/tcp_congestion_control", "reno");
  if (delayMicroseconds === 0) return { listen: "127.0.0.1", dial: "127.0.0.1" };
  await startDelay(delayMicroseconds);
  ip(`address add ${DELAYED_HOSTS.listen}/30 dev ${DEVICE}`);
  ip(`link set ${DEVICE} up txqueuelen 10000`);
  return DELAYED_HOSTS;
}

async function startDelay(microseconds) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  try {
    const [source, program] = [fileURLToPath(new URL("delay.c", import.meta.url)), path.join(directory, "delay")];
    execFileSync("cc", ["-O2", "-Wall", "-Wextra", "-Werror", "-o", program, source]);
    const delay = spawn(program, [DEVICE, microseconds], { stdio: ["ignore", "pipe", "inherit"] });
    delay.on("exit", () => {
      throw new Error("the program that delays packets has ended");
    });
    await once(delay.stdout, "data");
  } finally {
    fs.rmSync(directory, { recursive: true });
  }
}

/** All packets so far, with TCP's acknowledgements, and their bytes with headers. */
export function traffic() {
  const devices = [...fs.readFileSync("/proc/net/dev", "utf8").matchAll(/:\s*(?<bytes>\d+)\s+(?<packets>\d+)/g)];
  const total = (name) => devices.reduce((sum, { groups }) => sum + Number(groups[name]), 0);
  return { packets: total("packets"), bytes: total("bytes") };
}

/** The median milliseconds of a `PING`. */
export async function measureRoundTrip(host, port) {
  const [socket, times] = [net.connect({ host, port, noDelay: true }), []];
  while (times.length < PINGS) {
    const start = performance.now();
    socket.write("PING\r\n");
    await once(socket, "data");
    times.push(performance.now() - start);
  }
  socket.destroy();
  return median(times);
}
