// A private PostgreSQL server with the guard, from scripts/test-database.sh.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import type { ClientConfig } from "pg";
import { needsAllTools, script } from "../environment.js";

const EXIT_NOT_INSTALLED = 3;

export interface Postgres {
  connection?: ClientConfig;
  /** If PostgreSQL is missing, this says what to install, and there is no connection. */
  skip?: string;
  stop(): Promise<void>;
}

export async function startPostgres(): Promise<Postgres> {
  const child = spawn(script("test-database.sh"), ["postgres"]);
  const closed = once(child, "close");
  const log = text(child.stderr);
  const stop = async () => {
    child.stdin.end();
    await closed;
  };

  for await (const line of createInterface({ input: child.stdout })) {
    const { hostname, port, username, pathname } = new URL(line);
    return { connection: { host: hostname, port: Number(port), user: username, database: pathname.slice(1) }, stop };
  }

  await closed;
  const reason = (await log).trim();
  if (child.exitCode === EXIT_NOT_INSTALLED && !needsAllTools) return { skip: reason, stop };
  throw new Error(`starting PostgreSQL failed with status ${child.exitCode}: ${reason}`);
}
