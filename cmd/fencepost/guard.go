package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/pgfence"
	"fencepost/guard"
	"fencepost/guard/outbox"
)

func newGuardCommand(env *environment) *cobra.Command {
	c := newGroupCommand("guard", "Have your own database refuse outdated tokens", newGuardSQLCommand(env))
	return options.DeclareCommand(c, options.ObviouslyLocal, options.NoJSON)
}

func newGuardSQLCommand(env *environment) *cobra.Command {
	var setup guardSetup
	c := &cobra.Command{
		Use:   "sql --dialect {postgres | mariadb | mysql | sqlite}",
		Short: "Print the SQL that makes your database check tokens",
		Long: `Print the SQL that makes your database check tokens. Run it once:

  fencepost guard sql --dialect postgres --protect orders | psql shop

From then on, begin each transaction that needs the lease with a call of the guard. It
fails if a newer token was used before:

  BEGIN;
  SELECT fencepost_guard('orders', 'payroll', 42);  -- resource, lease, token
  UPDATE orders SET ...;
  COMMIT;

For MariaDB and MySQL it is CALL fencepost_guard(...), for SQLite INSERT INTO
fencepost_guard VALUES (...). With --protect, the table can't be changed without that call.
With --protect orders:tenant, the rows of tenant 7 are the resource 'orders/7'. The rules
are in docs/guide/databases.md.

--unprotect and --remove undo the set-up. Both keep the watermarks and the outbox, so old
tokens are still refused after a new set-up. See docs/guide/database-life.md.

For a job under 'fencepost lock --fence-login', on PostgreSQL 17 or later, run this instead,
as an administrator. It changes no table of yours. See docs/guide/fence-login.md.

  fencepost guard sql --dialect postgres --protect-login jobs=payroll | psql shop`,
		Args: func(c *cobra.Command, args []string) error { return failPipe(env, arguments(0)(c, args)) },
		RunE: func(c *cobra.Command, _ []string) error {
			setup.hasTimeout = c.Flags().Changed("takeover-timeout")
			if c.Flags().Changed("protect") && len(setup.protect) == 0 {
				return failPipe(env, exit.UsageError(errors.New("--protect is empty: name a table")))
			}
			if c.Flags().Changed("unprotect") && len(setup.unprotect) == 0 {
				return failPipe(env, exit.UsageError(errors.New("--unprotect is empty: name a table")))
			}
			text, err := setup.script()
			if err != nil {
				return failPipe(env, exit.UsageError(err))
			}
			_, err = fmt.Fprint(env.stdout, text)
			return err
		},
	}
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error { return failPipe(env, c.Parent().FlagErrorFunc()(c, err)) })
	c.Flags().StringVar(&setup.dialect, "dialect", "", "the database: postgres, mariadb, mysql or sqlite")
	options.DeclareChoices(c.Flags(), "dialect", dialects()...)
	c.Flags().StringSliceVar(&setup.protect, "protect", nil, "also refuse changes of this table by transactions without the guard; table:column has a resource for each value (not sqlite)")
	options.Declare(c.Flags(), "protect", options.Check, options.SpacesInItems)
	c.Flags().StringSliceVar(&setup.unprotect, "unprotect", nil, "drop the triggers of --protect from this table, and keep its watermarks (not sqlite)")
	c.Flags().StringArrayVar(&setup.protectLogin, "protect-login", nil, "LOGIN=LEASE: admit this login only with the lease's current token (PostgreSQL 17 or later; can be repeated)")
	options.Declare(c.Flags(), "protect-login", options.Check)
	c.Flags().StringArrayVar(&setup.unprotectLogin, "unprotect-login", nil, "let this login connect freely again, and keep its lease's token; --remove does not do that")
	c.Flags().BoolVar(&setup.remove, "remove", false, "drop the guard's triggers, functions and views, and keep the watermarks and the outbox")
	c.Flags().BoolVar(&setup.outbox, "outbox", false, "also make the tables of the Go package fencepost/guard/outbox")
	options.Duration(c.Flags(), &setup.timeout, "takeover-timeout", time.Second, 24*time.Hour, "how long a newer token waits before it ends a former holder's session (10s in a new database; not sqlite)")
	c.Flags().BoolVar(&setup.plain, "plain", false, "for migration tools: leave out what only the database's command line needs, such as BEGIN and COMMIT")
	return c
}

// guardSetup is the flags of 'guard sql'.
type guardSetup struct {
	dialect                           string
	protect, unprotect                []string
	protectLogin, unprotectLogin      []string
	timeout                           time.Duration
	hasTimeout, outbox, plain, remove bool
}

func (s guardSetup) script() (string, error) {
	if s.dialect == "" {
		return "", fmt.Errorf("--dialect is missing: use one of %v", guard.Dialects())
	}
	d := guard.Dialect(s.dialect)
	logins, err := pgfence.LoginSetUp(s.protectLogin, s.unprotectLogin)
	if err != nil {
		return "", err
	}
	if logins != "" && d != guard.Postgres {
		return "", errors.New("only PostgreSQL can fence a login: use --dialect postgres, or --protect TABLE")
	}
	var tables string
	switch {
	case s.remove:
		tables, err = s.uninstall(d)
	case logins == "" || len(s.protect) > 0 || len(s.unprotect) > 0 || s.hasTimeout || s.outbox:
		tables, err = s.install(d)
	}
	if err != nil {
		return "", err
	}
	var warning string
	createsTables := len(s.protectLogin) > 0 || tables != "" && !s.remove
	if d == guard.Postgres && createsTables {
		warning = pgfence.PublicationWarning
	}
	if s.plain {
		return d.Plain(logins, tables, warning), nil
	}
	return d.Script(logins, tables, warning), nil
}

func (s guardSetup) uninstall(d guard.Dialect) (string, error) {
	if len(s.protect) > 0 || s.hasTimeout || s.outbox {
		return "", errors.New("--remove takes the whole guard away: leave out --protect, --takeover-timeout and --outbox")
	}
	removal, err := d.Remove()
	if err != nil || len(s.unprotect) == 0 {
		return removal, err
	}
	unprotection, err := s.install(d)
	return unprotection + removal, err
}

func (s guardSetup) install(d guard.Dialect) (string, error) {
	text, failures := d.Schema()
	if failures != nil {
		return "", failures
	}
	add := func(more string, err error) { text, failures = text+more, errors.Join(failures, err) }
	if s.hasTimeout {
		add(d.TakeoverTimeout(s.timeout))
	}
	for _, table := range s.unprotect {
		add(d.Unprotect(table))
	}
	for _, name := range s.protect {
		if table, column, ok := strings.Cut(name, ":"); ok {
			add(d.ProtectBy(table, column))
		} else {
			add(d.Protect(table))
		}
	}
	if s.outbox {
		text += "\n"
		add(outbox.Schema(d))
	}
	return text, failures
}

// failPipe makes the database's command line fail too, if there is an error. A pipeline has the
// exit code of its last command, and all of them accept empty input.
func failPipe(env *environment, err error) error {
	out, ok := env.stdout.(*os.File)
	if err == nil || !ok {
		return err
	}
	if info, failed := out.Stat(); failed == nil && info.Mode()&os.ModeCharDevice == 0 {
		fmt.Fprint(out, "\\set ON_ERROR_STOP on\nfencepost_guard_sql_failed;\n")
	}
	return err
}

func dialects() (names []string) {
	for _, d := range guard.Dialects() {
		names = append(names, string(d))
	}
	return names
}
