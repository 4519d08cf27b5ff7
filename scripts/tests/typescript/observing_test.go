//go:build suite && linux

package typescript

import (
	"os"
	"testing"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testtools"
)

// meetAllHooks takes the file of an example, uses its hooks, and prints what the library has counted.
const meetAllHooks = `
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import { metrics } from "@opentelemetry/api";
import { MeterProvider, MetricReader } from "@opentelemetry/sdk-metrics";
import { register } from "prom-client";

const reader = new MetricReader();
metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
const { client } = await import(process.argv[2]);

await client.withLease("taken", { waitMs: 1000 }, () => {}).catch(() => {});
await client.withLease("short", { waitMs: 60_000 }, () => {});
await client.withLease("long", { ttlMs: 2000, waitMs: 60_000 }, (lease, signal) => once(signal, "abort")).catch(() => {});
await setTimeout(200);

const counts = {};
if (process.argv[2] === "./prometheus.js") {
  for (const { name, values } of await register.getMetricsAsJSON())
    for (const { metricName = name, labels, value } of values)
      if (["lease_events_total", "lease_wait_seconds_count"].includes(metricName)) counts[labels.event ?? "waits"] = value;
} else {
  for (const { dataPoints } of (await reader.collect()).resourceMetrics.scopeMetrics[0].metrics)
    for (const { attributes, value } of dataPoints) counts[attributes.event ?? "waits"] = value.count ?? value;
}
console.log(JSON.stringify(counts));`

// feedsMetricsLibraries runs the examples of the guide to logs and metrics. built is the compiled client, with its package.
func feedsMetricsLibraries(t *testing.T, built string) {
	t.Parallel()
	s := clienttest.NewShell(t)
	s.Write("package.json", `{"type": "module"}`)
	installer := &clienttest.Shell{T: t, Dir: s.Dir, Env: os.Environ()} // with the machine's settings for npm
	installer.Run("npm", "install", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier",
		built+"/package.tgz", "prom-client@15.1.3", "@opentelemetry/api@1.10.0", "@opentelemetry/sdk-metrics@3.1.2")
	s.WriteExamples("docs/guide/observing.md", "ts", "prometheus.ts", "opentelemetry.ts")
	s.Run(built+"/node_modules/.bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2022",
		"--typeRoots", built+"/node_modules/@types", "--types", "node", "prometheus.ts", "opentelemetry.ts")
	s.Write("main.js", meetAllHooks)
	s.Env = append(s.Env, "FENCEPOST_ENDPOINTS="+clienttest.NodeThatNeverRenews(t, testtools.Program(t)))
	s.CountsAllHooks("node", "main.js", "./prometheus.js")
	s.CountsAllHooks("node", "main.js", "./opentelemetry.js")
}
