package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

func TestOnlyAWrongAnswerBreaksAPromise(t *testing.T) {
	for _, tt := range []struct {
		name, body string
		status     int
		wait       time.Duration
		broken     bool
	}{
		{"no leader", `{"code":"no_leader"}`, 503, 100 * time.Millisecond, false},
		{"the stale write is accepted", `{"key":"j","version":9,"watermark":7}`, 200, time.Minute, true},
		{"the holder is refused", `{"code":"stale_token","reason":"not_held"}`, 412, time.Minute, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method != http.MethodPut {
					fmt.Fprint(w, `{"name":"j","token":7,"ttl_ms":600000,"expires_in_ms":600000}`)
					return
				}
				w.Header().Set("Content-Type", wire.ContentTypeProblem)
				w.WriteHeader(tt.status)
				fmt.Fprint(w, tt.body)
			}))
			defer node.Close()
			c, err := client.New([]string{node.URL})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			held, err := c.Acquire(t.Context(), "j")
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), tt.wait)
			defer cancel()
			if r := writeAgain(ctx, c, []job{{held, 6}}); r.broken != tt.broken {
				t.Errorf("got %+v, want broken: %t", r, tt.broken)
			}
		})
	}
}
