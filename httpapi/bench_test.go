package httpapi

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"fencepost/fsm"
	"fencepost/httpapi/internal/document"
)

// discard is a ResponseWriter that costs nothing.
type discard struct{ h http.Header }

func (d *discard) Header() http.Header         { return d.h }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
func (d *discard) WriteHeader(int)             {}

// What a request costs beside net/http; the state machine's share is in it.
func BenchmarkRequests(b *testing.B) {
	many := strings.TrimSuffix(strings.Repeat(`{"name":"jobs/nightly","token":2},`, 1000), ",")
	for _, c := range []struct{ name, method, path, body string }{
		{"refused", "POST", "/v1/leases/jobs/nightly/acquire", `{"holder":"worker-1"}`},
		{"acquire", "POST", "/v1/leases/*/acquire", `{"holder":"worker-1","ttl_ms":10000,"metadata":{"host":"10.0.0.7"}}`},
		{"renew", "POST", "/v1/leases/jobs/nightly/renew", `{"token":2}`},
		{"renew 1000", "POST", "/v1/renew", `{"leases":[` + many + `]}`},
		{"txn", "POST", "/v1/txn", `{"token":2,"ops":[{"op":"put","key":"a","value_base64":"aGVsbG8="},{"op":"check","key":"b","if_version":0}]}`},
		{"put", "PUT", "/v1/kv/jobs/state", strings.Repeat("x", 256)},
		{"get", "GET", "/v1/leases/jobs/nightly", ""},
	} {
		b.Run(c.name, func(b *testing.B) {
			h := New(newMemory("n1"), Options{})
			defer h.Close()
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", "/v1/leases/jobs/nightly/acquire", strings.NewReader(`{"holder":"h"}`)))
			req := httptest.NewRequest(c.method, c.path, nil)
			req.Header.Set("Fencing-Token", "2")
			w := &discard{h: http.Header{}}
			b.ReportAllocs()
			defer cpu(b)()
			for i := 0; b.Loop(); i++ {
				if c.name == "acquire" { // a free lease each time
					req.RequestURI = "/v1/leases/" + strconv.Itoa(i) + "/acquire"
				}
				req.Body = http.NoBody
				if req.ContentLength = int64(len(c.body)); c.body != "" {
					req.Body = nopBody{strings.NewReader(c.body)}
				}
				clear(w.h)
				h.ServeHTTP(w, req)
			}
		})
	}
}

type nopBody struct{ *strings.Reader }

func (nopBody) Close() error { return nil }

// cpu reports the processor time of an operation, which other processes disturb less.
func cpu(b *testing.B) func() {
	used := func() int64 {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return u.Utime.Nano() + u.Stime.Nano()
	}
	before := used()
	return func() { b.ReportMetric(float64(used()-before)/float64(b.N), "cpu-ns/op") }
}

// Each watcher has each event encoded for itself.
func BenchmarkEvents(b *testing.B) {
	for _, e := range []fsm.Event{
		{Index: 41, Kind: fsm.EventGranted, Name: "jobs/nightly", Holder: "worker-1", Token: 41, PreviousHolder: "worker-0", PreviousToken: 17, Slots: 1, Take: 1, TTLMS: 10000},
		{Index: 57, Kind: fsm.EventPut, Name: "reports/today", Holder: "worker-1", Token: 41, Lease: "jobs/nightly", Watermark: 41},
	} {
		b.Run(string(e.Kind), func(b *testing.B) {
			b.ReportAllocs()
			defer cpu(b)()
			s := &watchStream{x: &exchange{encoder: new(document.Encoder)}}
			for b.Loop() {
				s.buf = s.buf[:0]
				s.appendEvent(&e, "2026-01-02T03:04:05.678Z", true)
			}
		})
	}
}
