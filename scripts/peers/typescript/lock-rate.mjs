// Tasks take and free locks: with the TypeScript client on fencepost, or with etcd3 on etcd.
// 'make bench-peers' runs this program. systems/program.go describes its input and output.
import { performance } from "node:perf_hooks";
import { env, exit, stdin, stdout } from "node:process";
import { createInterface } from "node:readline";

import { Etcd3 } from "etcd3";

import { Client } from "../../../client/typescript/dist/src/index.js";

/** @typedef {(name: string) => Promise<void>} TakeAndFree */

/** @returns {TakeAndFree} */
function withFencepost() {
  const client = new Client();
  return (name) => client.withLease(name, { waitMs: 60_000 }, async () => {});
}

/**
 * @param {string} address
 * @returns {TakeAndFree}
 */
function withEtcd3(address) {
  const client = new Etcd3({ hosts: address, grpcOptions: { "grpc.enable_http_proxy": 0 } });
  return (name) => client.lock(name).do(async () => {});
}

/**
 * Returns how many locks all tasks together take and free in a second.
 * @param {TakeAndFree} takeAndFree
 * @param {number} tasks
 * @param {number} seconds
 */
async function rate(takeAndFree, tasks, seconds) {
  const began = performance.now();
  const elapsedSeconds = () => (performance.now() - began) / 1000;
  let count = 0;
  const repeat = async (/** @type {string} */ name) => {
    do {
      await takeAndFree(name);
      count++;
    } while (elapsedSeconds() < seconds);
  };
  await Promise.all(Array.from({ length: tasks }, (_, task) => repeat(`typescript/${task}`)));
  return count / elapsedSeconds();
}

const takeAndFree = env.PEER_ADDRESS ? withEtcd3(env.PEER_ADDRESS) : withFencepost();
for await (const line of createInterface({ input: stdin })) {
  const [tasks, seconds] = line.split(" ").map(Number);
  stdout.write(`${await rate(takeAndFree, tasks, seconds)}\n`);
}
exit(); // etcd3's connection would keep the process alive
