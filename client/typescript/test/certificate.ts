// A self-signed certificate for 127.0.0.1, with its key.
import { spawnSync } from "node:child_process";
import { needsAllTools } from "./environment.js";

const SELF_SIGNED = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -subj /CN=node";
const openssl = spawnSync("openssl", [...SELF_SIGNED.split(" "), "-addext", "subjectAltName=IP:127.0.0.1"], { encoding: "utf8" });
export const skip = openssl.error && !needsAllTools && "openssl is not installed";
export const pem = openssl.stdout;
