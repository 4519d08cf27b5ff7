// Package python tests the Python client from outside: its packages, the examples of its page, and
// that it agrees with the Go client on when a job is due. Run it with
//
//	go test -tags suite ./scripts/tests/python
//
// It needs git, PostgreSQL, and a python3 that has the packages of .ci/requirements.txt.
package python
