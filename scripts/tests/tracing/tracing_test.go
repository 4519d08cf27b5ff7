// Package tracing runs the Go guide's lines for OpenTelemetry.
package tracing

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
)

func withTracing() client.Option {
	inTrace := func(r *http.Request) bool { return trace.SpanContextFromContext(r.Context()).IsValid() }
	return client.WithTransportWrapper(func(next http.RoundTripper) http.RoundTripper {
		return otelhttp.NewTransport(next, otelhttp.WithFilter(inTrace))
	})
}

func TestThePageShowsThisOption(t *testing.T) {
	example := testdocs.Blocks(t, "docs/guide/go.md", "Tracing", "go")[0].Text
	if !strings.Contains(checkout.Read(t, "scripts/tests/tracing/tracing_test.go"), example) {
		t.Errorf("this file lacks the page's example:\n%s", example)
	}
}

func TestCallsAreChildrenOfTheCallersSpan(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)))
	cluster := nodes.Start(t, nodes.Config{Program: checkout.Program(t), Count: 1, TLS: true, Permissions: true, Flags: nodes.StableFlags()})
	c, err := client.New(cluster.URLs(), withTracing(), client.WithTLSFiles(cluster.CAFile, "", ""), client.WithBearerToken(cluster.Token))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ctx, job := otel.Tracer("test").Start(t.Context(), "job")
	defer job.End()
	err = c.Do(ctx, "report", func(ctx context.Context, lease *client.Lease) error {
		if _, err := c.Renew(t.Context(), "report", lease.Token(), 0); err != nil { // outside the trace
			return err
		}
		_, err := c.Put(ctx, "report", []byte("done"), lease.Guard(client.Held))
		return err
	}, client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}

	traced := map[string]bool{}
	for _, span := range spans.Ended() {
		if !span.Parent().Equal(job.SpanContext()) {
			t.Errorf("a span is no child of the job: %v", span.Attributes())
		}
		for _, attribute := range span.Attributes() {
			if attribute.Key == "url.full" {
				traced[attribute.Value.AsString()] = true
			}
		}
	}
	for _, path := range []string{"/v1/leases/report/acquire", "/v1/kv/report", "/v1/leases/report/release"} {
		if !traced[cluster.Endpoints()+path] {
			t.Errorf("no span for %s in %v", path, traced)
		}
	}
}
