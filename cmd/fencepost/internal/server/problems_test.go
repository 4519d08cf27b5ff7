package server

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/testca"
)

// The time until a certificate expires does not show that it is not valid yet.
func TestAMetricShowsACertificateThatIsNotValidYet(t *testing.T) {
	ca := testca.New(t)
	dir := t.TempDir()
	now := time.Now()
	cert, key := ca.Issue(dir, "n1", now.Add(-time.Minute), now.AddDate(0, 3, 0), "127.0.0.1")
	source, err := certs.Open(certs.Files{Cert: cert, Key: key, CA: ca.Write(dir)}, certs.Options{Use: "http", Now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	m := &problemMetrics{certificates: []*certs.Source{nil, source}}
	m.members.Store(&[]cluster.Member{})
	registry := prometheus.NewRegistry()
	registry.MustRegister(m)

	for _, want := range []float64{0, 1} {
		families, err := registry.Gather()
		got := -1.0
		for _, family := range families {
			if family.GetName() == "fencepost_certificate_problem" {
				got = family.Metric[0].Gauge.GetValue()
			}
		}
		if err != nil || got != want {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
		now = now.Add(-time.Hour)
	}
}
