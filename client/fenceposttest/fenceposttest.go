// Package fenceposttest starts a real fencepost node for a test. The test can take a lease away, and
// can replace a holder without telling it, to prove that its own storage refuses the late write:
//
//	server := fenceposttest.Start(t)
//	former, _ := server.Client().Acquire(ctx, "job")
//	successor := server.Replace("job")
//	// Write with successor.Token(), and then with former.Token(), which must be refused.
//
// The former holder's context is not cancelled until that holder writes a key or releases the lease.
// Each server begins with low tokens, so reset your storage for each server. Storage that remembers higher
// tokens would refuse the new ones.
//
// It needs the program fencepost, at FENCEPOST_BIN or on the PATH.
package fenceposttest

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/client/internal/fixture"
)

const (
	// day is the TTL of a successor, the holder to which Replace gives a lease. The node also answers the renewals of
	// the replaced holder as if its lease lasted this long, so that this holder does not notice the replacement.
	day          = 24 * time.Hour
	handoverWait = time.Minute // how long a successor waits for the lease
)

// allHolders takes the place of a token, to select all holders of a lease.
const allHolders = 0

// A Server is a fresh node on free ports, which stops when its test ends. A method that fails calls
// t.Fatal, so call them from the test's goroutine.
type Server struct {
	t       testing.TB
	process *process      // the node, a child process that takes control requests such as "revoke"
	clients *fixture.Node // tracks all clients in this process that use the node
	client  *client.Client
}

// Start starts a server. Until the test ends, FENCEPOST_ENDPOINTS names it, and the other FENCEPOST_
// settings are unset. So child processes reach it, and so does code that reads these variables.
// Since it uses t.Setenv, a parallel test needs [StartParallel].
func Start(t testing.TB) *Server {
	t.Helper()
	for _, pair := range os.Environ() {
		if isSetting(pair) {
			name, _, _ := strings.Cut(pair, "=")
			t.Setenv(name, "") // so that the variable is restored when the test ends
			os.Unsetenv(name)
		}
	}
	s := StartParallel(t)
	t.Setenv("FENCEPOST_ENDPOINTS", s.Endpoint())
	return s
}

// StartParallel starts a server, and leaves the environment as it is, which may name a real cluster.
// Pass [Server.Client] or [Server.Endpoint] to the code under test, and [Server.Environ] to child processes.
func StartParallel(t testing.TB) *Server {
	t.Helper()
	p, err := startProcess()
	if err != nil {
		t.Fatalf("fenceposttest: %v", err)
	}
	t.Cleanup(p.stop)
	s := &Server{t: t, process: p, clients: fixture.Register(p.endpoint)}
	t.Cleanup(s.clients.Close)
	if s.client, err = client.New([]string{p.endpoint}); err != nil {
		t.Fatalf("fenceposttest: %v", err)
	}
	t.Cleanup(func() { s.client.Close() })
	return s
}

// Endpoint returns the URL of the node.
func (s *Server) Endpoint() string { return s.process.endpoint }

// Client returns a client of the node, which is closed when the test ends.
func (s *Server) Client() *client.Client { return s.client }

// Environ returns the environment for a child process that is to reach this node, and no other.
func (s *Server) Environ() []string {
	return append(environWithoutSettings(), "FENCEPOST_ENDPOINTS="+s.Endpoint())
}

// Revoke takes a lease away from all its holders. A holder in this process has lost the lease by the time that
// Revoke returns. Others find out at their next renewal or write.
// Revoke fails the test if nobody holds the lease.
func (s *Server) Revoke(name string) {
	s.t.Helper()
	s.RevokeToken(name, allHolders)
}

// RevokeToken is [Server.Revoke] for one holder of a shared lease.
func (s *Server) RevokeToken(name string, token uint64) {
	s.t.Helper()
	// The node ends the leases, and replies with their tokens. Then tell the keeper of each client, the part that
	// renews its leases. A keeper ignores tokens that it does not hold.
	reply := s.control(request{Op: "revoke", Name: name, Token: token})
	for _, keeper := range s.clients.Keepers() {
		for _, former := range reply.Tokens {
			keeper.Revoke(name, former)
		}
	}
}

// Replace gives a lease to a new holder, the successor, without telling the current holders, as happens to a process
// that is paused. It returns the successor's lease, which is held until it is released or the test ends.
// It fails the test if nobody holds the lease.
func (s *Server) Replace(name string) *client.Lease {
	s.t.Helper()
	return s.ReplaceToken(name, allHolders)
}

// ReplaceToken is [Server.Replace] for one holder of a shared lease.
func (s *Server) ReplaceToken(name string, token uint64) *client.Lease {
	s.t.Helper()
	reply := s.control(request{Op: "replace", Name: name, Token: token})
	for _, keeper := range s.clients.Keepers() {
		for _, former := range reply.Tokens {
			// The former holder's next renewal would extend its deadline by a day. Do that now, so that the holder
			// does not reach its deadline if this process stalls before that renewal.
			keeper.Extend(name, former, day)
		}
	}
	// The node's reply says with which options the successor must acquire the lease.
	successor, err := s.client.Acquire(context.Background(), name, client.TTL(day), client.Wait(handoverWait),
		client.Holder(reply.Successor.Holder), client.Slots(reply.Successor.Slots), client.Take(reply.Successor.Take))
	if err != nil {
		s.t.Fatalf("fenceposttest: replace: %v", err)
	}
	s.t.Cleanup(func() { _ = successor.Release(context.Background()) }) // the test may have revoked it
	return successor
}

// control sends a control request to the node's process, and returns the answer. It fails the test on an error.
func (s *Server) control(req request) answer {
	s.t.Helper()
	reply, err := s.process.control(req)
	if err != nil {
		s.t.Fatalf("fenceposttest: %s: %v", req.Op, err)
	}
	return reply
}
