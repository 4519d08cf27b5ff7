// Package databases tests package guard with real databases.
//
// Four suites share its servers and worker processes, so build tags select them, not folders.
// The tags compat, orms and partitions each add a suite. The tag only leaves out the tests that
// run by default: 'go test -tags compat,only' runs the compatibility tests alone.
package databases
