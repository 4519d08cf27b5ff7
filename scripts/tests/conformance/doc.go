// Package conformance checks clients against the rules in docs/reference/clients.md. It drives an
// adapter program for each client against three real nodes, behind a proxy that injects faults.
//
//	go test -tags conformance ./scripts/tests/conformance
//	go test -tags conformance ./scripts/tests/conformance -run TestClients/go/C3_
//
// clients_test.go lists the clients and the cases.
package conformance
