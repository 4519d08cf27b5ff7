package main

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/pgfence"
)

const fenceHelp = `With --fence, a PostgreSQL table refuses the command's writes once a newer holder has started:

  fencepost guard sql --dialect postgres --protect orders | psql    # once
  fencepost lock payroll --fence orders -- ./any-program

lock finds the database as psql does, shuts former holders out, and adds the lease and its
token to the command's PGOPTIONS. The command must use the same database and login. See
docs/guide/fence.md.`

// fenceFlags are the flags of 'lock' that concern the job's database.
type fenceFlags struct {
	resources []string
	url       string
}

func (c *fenceFlags) add(f *pflag.FlagSet) {
	f.StringSliceVar(&c.resources, "fence", nil, "have this protected PostgreSQL table check the token of the command's writes; by column, table/value (can be repeated)")
	f.StringVar(&c.url, "fence-url", "", "the database of --fence, if the PG variables don't name it; to keep a password out of the process list, set FENCEPOST_FENCE_URL")
}

// apply sets k.Fence, if the flags ask for one.
func (c *fenceFlags) apply(f *pflag.FlagSet, sources options.Sources, k *lock.Config) (err error) {
	// A variable or a file may name the database for all locks of a machine.
	typedURL := f.Changed("fence-url") && sources["fence-url"] == ""
	switch {
	case !f.Changed("fence") && typedURL:
		return errors.New("--fence-url needs --fence: name the tables")
	case !f.Changed("fence"):
		return nil
	case len(c.resources) == 0:
		return errors.New("--fence is empty: name a table")
	case f.Changed("fence-url") && c.url == "":
		return errors.New("--fence-url is empty: name the database, or leave the flag out")
	case k.Take < k.Slots:
		return fmt.Errorf("a command with --fence must hold its lease alone: add --take %d", k.Slots)
	}
	k.Fence, err = pgfence.New(c.url, k.Name, c.resources, k.Timeout)
	return err
}
