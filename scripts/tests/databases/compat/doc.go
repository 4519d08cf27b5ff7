// Package compat tests the SQL and the programs of the releases beside today's, on real databases.
package compat
