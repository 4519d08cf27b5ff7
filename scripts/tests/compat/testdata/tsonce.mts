// Runs the job "shared" once for the value in its argument, and prints whether it has run it.
import { Client } from "fencepost";

const client = new Client({ endpoints: process.env.FENCEPOST_ENDPOINTS, authToken: process.env.FENCEPOST_AUTH_TOKEN, patienceMs: 180_000 });
const { ran } = await client.once("shared", { for: String(process.argv[2]), ttlMs: 3_600_000 }, () => undefined);
console.log(String(ran));
