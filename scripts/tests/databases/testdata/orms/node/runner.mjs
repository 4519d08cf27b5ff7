// Carries out the jobs of ../README.md with Drizzle or knex.
import { AsyncResource } from "node:async_hooks";
import { get } from "node:http";
import { createInterface } from "node:readline";
import { GuardSetupError, LeaseLostError, refusal, StaleTokenError, withLease } from "fencepost";
import { fenced, unfenced } from "fencepost/pg";
import { orms } from "./orms.mjs";

const WAIT_MS = 600_000;
const SQLSTATES = { stale_token: "LF001", wrong_lease: "LF002", token_required: "LF003" };

class PlannedError extends Error {}

const KINDS = { stale: StaleTokenError, setup: GuardSetupError, lost: LeaseLostError, planned: PlannedError };

const orm = orms[process.argv[2]];
/** The async context of a request that has nothing to do with the job. */
const elsewhere = new AsyncResource("unrelated");

/** Each takes a step, and where it runs: the job, the innermost lease, and the ORM's handle. */
const operations = {
  lease: (step, at) => {
    const options = { ttlMs: step.ttl ? step.ttl * 1000 : undefined, slots: step.slots || undefined, waitMs: WAIT_MS };
    return withLease(step.name, options, (lease) => run(step.steps, { ...at, lease }));
  },
  fenced: (step, at) => fenced(at.lease, at.handle, step.resources ?? [], () => run(step.steps, at)),
  unfenced: (step, at) => unfenced(() => run(step.steps, at)),
  transaction: (step, at) => orm.transaction(at.job.db, step, (handle) => run(step.steps, { ...at, handle })),
  savepoint: (step, at) => at.handle.transaction((handle) => run(step.steps, { ...at, handle })),
  write: (step, at) => orm.write(at.handle, { label: step.label ?? "", token: at.lease?.token ?? 0 }),
  read: (_, at) => orm.read(at.handle),
  sql: async (step, at) => {
    const result = await orm.sql(at.handle, step.text);
    if (step.name) at.job.values[step.name] = String(Object.values(result.rows[0])[0]);
  },
  check: (_, at) => at.lease.check(),
  fail: () => Promise.reject(new PlannedError("planned failure")),
  try: (step, at) => attempt(step.name, step.steps, at),
  repeat: async (step, at) => {
    for (let i = 0; i < (step.times ?? 0); i++) await run(step.steps, at);
  },
  spawn: (step, { job, lease }) => {
    const start = () => attempt(step.name, step.steps, { job, handle: job.db, lease: step.unrelated ? undefined : lease });
    const task = step.unrelated ? elsewhere.runInAsyncScope(start) : start();
    job.tasks.push({ name: step.name, task });
  },
  join: (step, at) => at.job.tasks.findLast(({ name }) => name === step.name).task,
  call: (step) =>
    new Promise((resolve, reject) => {
      get(step.url, { agent: false }, (response) => response.resume().on("end", resolve).on("error", reject)).on("error", reject);
    }),
};

async function run(steps, at) {
  for (const step of steps ?? []) await operations[step.op](step, at);
}

async function attempt(name, steps, at) {
  try {
    await run(steps, at);
  } catch (error) {
    at.job.errors[name] = describe(error);
  }
}

function describe(error) {
  const chain = [];
  for (let cause = error; cause; cause = cause.cause) chain.push(cause);
  const kind = Object.keys(KINDS).find((name) => chain.some((cause) => cause instanceof KINDS[name])) ?? "other";
  return { kind, refusal: SQLSTATES[refusal(error)] ?? "", message: chain.map(String).join("\n") };
}

async function carryOut({ port, user, database, pool, steps }) {
  const db = orm.open({ host: "127.0.0.1", port, user, database }, pool || 10);
  const job = { db, errors: {}, values: {}, tasks: [] };
  await attempt("uncaught", steps, { job, handle: db });
  for (const { task } of job.tasks) await task;
  await orm.close(db);
  return { errors: job.errors, values: job.values };
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await carryOut(JSON.parse(line))));
}
