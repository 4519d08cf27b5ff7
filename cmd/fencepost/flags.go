package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/fsm"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// This file defines flags that several subcommands share.

// addClaimFlags adds the flags with which 'acquire' and 'lock' describe the lease that they want. The flags store
// their values in claim, which holds the parameters of the acquire.
func addClaimFlags(f *pflag.FlagSet, claim *lock.Claim) {
	limits := httpapi.DefaultLimits()
	claim.Slots, claim.Take = 1, 1 // the defaults: an exclusive lease
	addTTLFlag(f, &claim.TTL, "the lease expires this long after you acquired or last renewed it")
	options.Wait(f, &claim.Wait, "wait", "how long to wait if somebody else holds the lease: 10s, for example, or forever")
	// The trait Milliseconds warns if a value has to be rounded up to whole milliseconds for the API.
	options.Declare(f, "wait", options.Milliseconds)
	options.Duration(f, &claim.Grace, "grace", 0, fromMillis(limits.MaxGraceMS), "extra time after the lease has expired, before anybody else can get it (at most 1m)")
	options.Declare(f, "grace", options.Milliseconds)
	options.Number(f, &claim.Slots, "slots", 1, fsm.MaxSlots, "how many slots the lease has; with more than 1, several holders can share it")
	options.Number(f, &claim.Take, "take", 1, fsm.MaxSlots, "how many slots to take: 1 to share the lease, all of them to have it alone")
}

// addTTLFlag adds --ttl, limited to the range that the API accepts.
func addTTLFlag(f *pflag.FlagSet, ttl *time.Duration, usage string) {
	limits := httpapi.DefaultLimits()
	options.Duration(f, ttl, "ttl", fromMillis(limits.MinTTLMS), fromMillis(limits.MaxTTLMS), usage)
	options.Declare(f, "ttl", options.Milliseconds)
}

func fromMillis(ms uint64) time.Duration { return time.Duration(ms) * time.Millisecond }

// addTokenFlag adds --token, for a fencing token.
func addTokenFlag(f *pflag.FlagSet, token *uint64) {
	options.Number(f, token, "token", 1, wire.MaxNumber, "fencing token, as 'acquire' printed it; also as FENCEPOST_TOKEN")
}

// needToken returns a usage error if --token was not given, which leaves token at 0.
func needToken(token uint64) error {
	if token == 0 {
		return exit.UsageError(errors.New("--token is missing: it is the number that 'fencepost acquire' printed"))
	}
	return nil
}

func addIdempotencyKeyFlag(c *cobra.Command, env *environment) {
	c.Flags().StringVar(&env.idempotencyKey, exit.IdempotencyKeyFlag, "", "repeats an earlier request safely: it is applied only once, and you get its outcome (default: a random key)")
}
