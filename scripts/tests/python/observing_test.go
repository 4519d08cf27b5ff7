//go:build suite && linux

package python

import (
	"os"
	"path/filepath"
	"testing"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testtools"
)

// meetAllHooks takes the name of an example, uses its hooks, and prints what the library has counted.
const meetAllHooks = `
import contextlib, importlib, json, sys, time
import prometheus_client
from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from fencepost import Held, Lease, LeaseLost

reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider(metric_readers=[reader]))
client = importlib.import_module(sys.argv[1]).client

with contextlib.suppress(Held), Lease("taken", ttl=60, wait=1, client=client):
    pass
with Lease("short", ttl=60, wait=60, client=client):
    pass
with contextlib.suppress(LeaseLost), Lease("long", ttl=2, wait=60, client=client) as lease:
    while True:
        lease.check()
        time.sleep(0.05)
time.sleep(0.2)

counts = {}
if sys.argv[1] == "with_prometheus":
    for family in prometheus_client.REGISTRY.collect():
        for sample in family.samples:
            if sample.name in ("lease_events_total", "lease_wait_seconds_count"):
                counts[sample.labels.get("event", "waits")] = int(sample.value)
else:
    for metric in reader.get_metrics_data().resource_metrics[0].scope_metrics[0].metrics:
        for point in metric.data.data_points:
            counts[point.attributes.get("event", "waits")] = point.count if metric.name == "lease.wait" else point.value
print(json.dumps(counts))
`

func TestTheHooksFeedPrometheusAndOpenTelemetry(t *testing.T) {
	t.Parallel()
	testtools.Need(t, systemPython)
	s := clienttest.NewShell(t)
	installer := &clienttest.Shell{T: t, Dir: s.Dir, Env: os.Environ()} // with the machine's settings for pip
	installer.Run(systemPython, "-m", "pip", "install", "--quiet", "--no-compile", "--only-binary", ":all:", "--target", "libraries",
		"prometheus-client==0.27.0", "opentelemetry-sdk==1.46.2")
	library, err := filepath.Abs("../../../client/python")
	if err != nil {
		t.Fatal(err)
	}
	s.Env = append(s.Env, "PYTHONPATH=libraries:"+library, "FENCEPOST_ENDPOINTS="+clienttest.NodeThatNeverRenews(t, testtools.Program(t)))
	s.WriteExamples("docs/guide/observing.md", "python", "with_prometheus.py", "with_opentelemetry.py")
	s.CountsAllHooks(systemPython, "-B", "-c", meetAllHooks, "with_prometheus")
	s.CountsAllHooks(systemPython, "-B", "-c", meetAllHooks, "with_opentelemetry")
}
