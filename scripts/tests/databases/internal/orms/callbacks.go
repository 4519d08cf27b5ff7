package orms

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// callbacks makes steps with which a job hands control to its test.
type callbacks struct {
	ctx    context.Context // of the test
	url    string
	routes *http.ServeMux
	count  atomic.Int64
	due    chan func() // for the test's goroutine to run
}

func newCallbacks(t testing.TB) *callbacks {
	routes := http.NewServeMux()
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	return &callbacks{ctx: t.Context(), url: server.URL, routes: routes, due: make(chan func())}
}

// concurrently is a step that waits for f. It runs on a goroutine of its own, and must return when the test ends.
func (c *callbacks) concurrently(f func()) step {
	path := fmt.Sprint("/", c.count.Add(1))
	c.routes.HandleFunc(path, func(http.ResponseWriter, *http.Request) { f() })
	return call(c.url + path)
}

// do is a step that waits for f. It runs on the test's goroutine, so it may fail the test.
func (c *callbacks) do(f func()) step {
	return c.concurrently(func() {
		done := make(chan struct{})
		select {
		case c.due <- func() { defer close(done); f() }:
			<-done
		case <-c.ctx.Done():
		}
	})
}

// gate returns two steps that order a job's tasks: await returns once open has run.
func (c *callbacks) gate() (open, await step) {
	opened, cancel := context.WithCancel(c.ctx)
	return c.concurrently(cancel), c.concurrently(func() { <-opened.Done() })
}
