// Package orms tests the scenarios that all ORM adapters share, and the guides' examples, on real databases.
package orms
