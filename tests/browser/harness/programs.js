// SPDX-License-Identifier: Apache-2.0
// Starts programs and servers. All of them end with this process.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { openSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { results, scratch } from "./check.js";
import { PATIENCE_MS } from "./waiting.js";

const children = [];
// Before the handler that removes their data.
process.prependListener("exit", () => children.forEach((child) => child.kill("SIGKILL")));

/** The environment of programs: their temporary files are removed, and they know no cluster of the developer. */
const env = { ...process.env, TMPDIR: scratch, XDG_RUNTIME_DIR: scratch };
delete env.ODRADEK_BOOTSTRAP_SERVER;
delete env.ODRADEK_COMMAND_CONFIG;

/** Starts a program whose errors go to `NAME.log` of the results. `nextLine()` reads its output. */
export function start(name, program, args) {
  const log = join(results, `${name}.log`);
  const child = spawn(program, args, { env, stdio: ["pipe", "pipe", openSync(log, "a")] });
  children.push(child);
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  async function nextLine() {
    const timer = setTimeout(() => child.kill("SIGKILL"), 2 * PATIENCE_MS);
    const { value, done } = await lines.next();
    clearTimeout(timer);
    if (done)
      throw new Error(`${name} has ended, or printed nothing in time:\n${readFileSync(log, "utf8").slice(-2000)}`);
    return value;
  }
  return Object.assign(child, { log, nextLine });
}

/** Runs a program to its end, and returns its output. Throws if it fails. */
export async function run(program, args, input) {
  const running = promisify(execFile)(program, args, { env, timeout: 2 * PATIENCE_MS, maxBuffer: 1 << 28 });
  children.push(running.child);
  running.child.stdin.on("error", () => {}).end(input);
  return (await running).stdout;
}

/** Serves HTTP on a loopback port, by default a free one. */
export async function serve(handler, port = 0) {
  const server = createServer(handler).listen(port, "127.0.0.1");
  await once(server, "listening");
  return Object.assign(server, { port: server.address().port });
}

const usedPorts = new Set();

/** A free port for a program that cannot choose one. It is below those of tests/harness and of the kernel. */
export async function freePort() {
  for (let attempt = 0; attempt < 1000; attempt++) {
    const port = randomInt(10_000, 20_000);
    const server = usedPorts.has(port) ? null : await serve(undefined, port).catch(() => null);
    if (!server) continue;
    await once(server.close(), "close");
    usedPorts.add(port);
    return port;
  }
  throw new Error("no port is free");
}
