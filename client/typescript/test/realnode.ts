// Nodes of the program that this checkout builds.
import { execFileSync } from "node:child_process";
import { after, before } from "node:test";
import { type Server, start } from "../src/testing.js";
import { script } from "./environment.js";

export const program = execFileSync(script("test-program.sh"), { encoding: "utf8" }).trim();
process.env.FENCEPOST_BIN = program;

/** Runs one node for all tests of a file. Clients without endpoints of their own use it. */
export function shareNode(): void {
  let server: Server | undefined;
  before(async () => {
    server = await start();
  });
  after(() => server?.stop());
}
