package httpapi

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"testing"

	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// What an operation costs on a full stream; the state machine's share is in it.
func BenchmarkStream(b *testing.B) {
	for name, line := range map[string]string{
		"get": `{"id":%d,"op":"get_lease","name":"job"}`,
		"put": `{"id":%d,"op":"put","name":"k","token":2,"idempotency_key":"k","value_base64":"aGk="}`,
	} {
		b.Run(name, func(b *testing.B) {
			h := New(newMemory("n1"), Options{})
			defer h.Close()
			r := httptest.NewRequest("POST", "/v1/leases/job/acquire", strings.NewReader(`{"holder":"h"}`))
			h.ServeHTTP(httptest.NewRecorder(), r)
			peer, socket := net.Pipe()
			defer peer.Close()
			go h.streams.Serve(socket, socket, wire.MaxStreamLine, &operationStream{h: h, r: r, caller: service.Caller{Authorizer: h.authorizer}})
			b.ReportAllocs()
			defer cpu(b)()
			b.ResetTimer()
			go func() {
				w := bufio.NewWriter(peer)
				for i := range b.N {
					fmt.Fprintf(w, line+"\n", i+1)
				}
				w.Flush()
			}()
			answers := bufio.NewScanner(peer)
			for range b.N {
				if !answers.Scan() || !bytes.Contains(answers.Bytes(), []byte(`"result"`)) {
					b.Fatalf("got %q, %v", answers.Bytes(), answers.Err())
				}
			}
		})
	}
}
