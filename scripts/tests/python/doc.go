// Package python tests the Python client from outside: its packages, the examples of its page, and
// that it agrees with the Go client on when a job is due. Run it with
//
//	go test -tags suite ./scripts/tests/python
//
// It needs git, mypy, PostgreSQL, and Debian's python3-build, -pip, -psycopg, -pytest, -setuptools, -venv and -wheel.
package python
