// Package outbox tests the outbox's rules, on real databases.
package outbox
