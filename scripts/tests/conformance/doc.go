// Package conformance checks clients against the rules in docs/reference/clients.md. It drives an
// adapter program for each client against three real nodes, behind a proxy that injects faults.
//
//	go test -C scripts/tests/conformance -tags conformance
//	go test -C scripts/tests/conformance -tags conformance -run TestClients/go/C3_
//
// clients_test.go lists the clients and the cases. attempt_test.go says when a case is repeated.
package conformance
