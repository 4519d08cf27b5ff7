package main

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/pgfence"
)

// This file has the flags with which 'fencepost lock' fences its job in a PostgreSQL database. Package pgfence does
// the fencing.

const fenceHelp = `With --fence-login, PostgreSQL 17 or later admits the command's login only with the current
token. lock ends the sessions of former holders before it starts the command:

  fencepost guard sql --dialect postgres --protect-login jobs=payroll | psql    # once
  PGUSER=jobs fencepost lock payroll --fence-login -- dbt build

With --fence, a table refuses the command's writes once a newer holder has started. That also
works on older servers, but not for a command that replaces the table or turns triggers off:

  fencepost guard sql --dialect postgres --protect orders | psql    # once
  fencepost lock payroll --fence orders -- ./payroll

lock finds the database in --fence-url, or in PGHOST, PGPORT, PGUSER, PGDATABASE or PGSERVICE,
and the password in PGPASSWORD or ~/.pgpass. It adds the lease and its token to PGOPTIONS.
The command must send those, and use the same database and login, without a pooler. See
docs/guide/fence-login.md and docs/guide/fence.md.`

// fenceFlags holds the flags of 'lock' that concern the job's database.
type fenceFlags struct {
	login     bool     // --fence-login
	resources []string // --fence: each is a protected table, or TABLE/VALUE if the table is protected by a column's values
	url       string   // --fence-url
}

func (c *fenceFlags) add(f *pflag.FlagSet) {
	f.BoolVar(&c.login, "fence-login", false, "have PostgreSQL 17 or later admit the command's protected login only with its token, and end the sessions of former holders")
	options.Declare(f, "fence-login", options.SafetyCheck)
	f.StringSliceVar(&c.resources, "fence", nil, "have this protected PostgreSQL table check the token of the command's writes; by column, table/value (can be repeated)")
	options.Declare(f, "fence", options.SafetyCheck, options.HandlesEmpty, options.SpacesInItems)
	f.StringVar(&c.url, "fence-url", "", "the database of --fence-login or --fence, if the PG variables don't name it; to keep a password out of the process list, set FENCEPOST_FENCE_URL")
	options.Declare(f, "fence-url", options.SafetyCheck, options.HandlesEmpty)
}

// apply validates the flags. If --fence or --fence-login was given, it sets cfg.Fence, with which lock fences the
// job. sources has an entry for each flag that an environment variable or the configuration file has set.
func (c *fenceFlags) apply(f *pflag.FlagSet, sources options.Sources, cfg *lock.Config) (err error) {
	// An unused --fence-url is a mistake only on the command line. An environment variable or the configuration file
	// may name the database for every lock on a machine, including those that fence nothing.
	urlOnCommandLine := f.Changed("fence-url") && sources["fence-url"] == ""
	fenced := c.login || f.Changed("fence")
	sharesLease := cfg.Take < cfg.Slots
	switch {
	case !fenced && urlOnCommandLine:
		return errors.New("--fence-url needs --fence-login, or --fence with the tables")
	case !fenced:
		return nil
	case f.Changed("fence") && len(c.resources) == 0:
		return errors.New("--fence is empty: name a table")
	case f.Changed("fence-url") && c.url == "":
		return errors.New("--fence-url is empty: name the database, or leave the flag out")
	case sharesLease:
		return fmt.Errorf("a command with --fence-login or --fence must hold its lease alone: add --take %d", cfg.Slots)
	}
	cfg.Fence, err = pgfence.New(c.url, cfg.Name, c.login, c.resources, cfg.Timeout)
	return err
}
