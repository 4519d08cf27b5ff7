// Importing this hides the shell's cluster and credentials. Every test file that makes a client must do so, directly or not.
import { realpathSync } from "node:fs";
import { join } from "node:path";
import { isSetting } from "../src/devprocess.js";

/** Whether a test must fail, and not skip, if a tool is missing. */
export const needsAllTools = process.env.FENCEPOST_TEST_TOOLS === "all";

for (const name of Object.keys(process.env).filter(isSetting)) delete process.env[name];
// Nothing can listen on port 0. Without this, a client would try the default ports.
process.env.FENCEPOST_ENDPOINTS = "127.0.0.1:0";

/** Returns the path of one of the repository's scripts. */
export function script(name: string): string {
  return realpathSync(join(__dirname, "../../../../scripts", name));
}
