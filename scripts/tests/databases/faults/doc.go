// Package faults tests the guard and the outbox while workers and servers are stopped and killed, on real databases.
package faults
