// Package rules tests the guard's five rules, its set-up and its Go calls, on real databases.
package rules
