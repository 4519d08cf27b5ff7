package fenceposttest

import "testing"

// For returns s with its failures going to t.
func For(t testing.TB, s *Server) *Server {
	other := *s
	other.t = t
	return &other
}
