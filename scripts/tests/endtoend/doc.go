// Package endtoend tests clusters of the built program on loopback: failover, changes of members, moves,
// damaged logs, TLS, rotation of credentials, backups and recovery. It needs only Go, and 'make test' runs it.
//
// The tests of a single command's flags, output and exit codes are in cmd/fencepost.
package endtoend
