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

// This file defines 'fencepost guard sql', which prints the SQL that installs or removes the SQL guard, protected
// tables and login fences (see the glossary). It connects to nothing: users pipe its output into their database's
// command-line client, such as psql.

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
		// Every error, also one in the arguments or flags, passes through failPipeline. That prints invalid SQL, so
		// that a database client which reads the output fails, too.
		Args: func(c *cobra.Command, args []string) error { return failPipeline(env, arguments(0)(c, args)) },
		RunE: func(c *cobra.Command, _ []string) error {
			setup.hasTimeout = c.Flags().Changed("takeover-timeout")
			if c.Flags().Changed("protect") && len(setup.protect) == 0 {
				return failPipeline(env, exit.UsageError(errors.New("--protect is empty: name a table")))
			}
			if c.Flags().Changed("unprotect") && len(setup.unprotect) == 0 {
				return failPipeline(env, exit.UsageError(errors.New("--unprotect is empty: name a table")))
			}
			text, err := setup.script()
			if err != nil {
				return failPipeline(env, exit.UsageError(err))
			}
			_, err = fmt.Fprint(env.stdout, text)
			return err
		},
	}
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error { return failPipeline(env, c.Parent().FlagErrorFunc()(c, err)) })
	c.Flags().StringVar(&setup.dialect, "dialect", "", "the database: postgres, mariadb, mysql or sqlite")
	options.DeclareChoices(c.Flags(), "dialect", dialects()...)
	c.Flags().StringSliceVar(&setup.protect, "protect", nil, "also refuse changes of this table by transactions without the guard; table:column has a resource for each value (not sqlite)")
	options.Declare(c.Flags(), "protect", options.SafetyCheck, options.SpacesInItems)
	c.Flags().StringSliceVar(&setup.unprotect, "unprotect", nil, "drop the triggers of --protect from this table, and keep its watermarks (not sqlite)")
	c.Flags().StringArrayVar(&setup.protectLogin, "protect-login", nil, "LOGIN=LEASE: admit this login only with the lease's current token (PostgreSQL 17 or later; can be repeated)")
	options.Declare(c.Flags(), "protect-login", options.SafetyCheck)
	c.Flags().StringArrayVar(&setup.unprotectLogin, "unprotect-login", nil, "let this login connect freely again, and keep its lease's token; --remove does not do that")
	c.Flags().BoolVar(&setup.remove, "remove", false, "drop the guard's triggers, functions and views, and keep the watermarks and the outbox")
	c.Flags().BoolVar(&setup.outbox, "outbox", false, "also make the tables of the Go package fencepost/guard/outbox")
	options.Duration(c.Flags(), &setup.takeoverTimeout, "takeover-timeout", time.Second, 24*time.Hour, "how long a newer token waits before it ends a former holder's session (10s in a new database; not sqlite)")
	c.Flags().BoolVar(&setup.plain, "plain", false, "for migration tools: leave out what only the database's command line needs, such as BEGIN and COMMIT")
	return c
}

// guardSetup holds the flags of 'guard sql'.
type guardSetup struct {
	dialect                           string
	protect, unprotect                []string      // tables; an item of protect may be TABLE:COLUMN
	protectLogin, unprotectLogin      []string      // LOGIN=LEASE to protect, LOGIN to unprotect
	takeoverTimeout                   time.Duration // counts only if hasTimeout is set
	hasTimeout, outbox, plain, remove bool          // whether --takeover-timeout was given; --outbox, --plain and --remove
}

// script returns all the SQL that the flags ask for. It has up to three parts:
//   - loginSQL, for the login fences;
//   - tableSQL, for the SQL guard and its protected tables;
//   - warning, which makes PostgreSQL warn if a publication includes fencepost's own tables. Logical replication
//     would stop at a subscriber that lacks them.
func (s guardSetup) script() (string, error) {
	if s.dialect == "" {
		return "", fmt.Errorf("--dialect is missing: use one of %v", guard.Dialects())
	}
	d := guard.Dialect(s.dialect)
	loginSQL, err := pgfence.LoginSetUp(s.protectLogin, s.unprotectLogin) // "" if both lists are empty
	if err != nil {
		return "", err
	}
	if loginSQL != "" && d != guard.Postgres {
		return "", errors.New("only PostgreSQL can fence a login: use --dialect postgres, or --protect TABLE")
	}
	onlyLoginFences := loginSQL != "" && len(s.protect) == 0 && len(s.unprotect) == 0 && !s.hasTimeout && !s.outbox
	var tableSQL string
	switch {
	case s.remove:
		tableSQL, err = s.uninstall(d)
	case !onlyLoginFences:
		tableSQL, err = s.install(d)
	}
	if err != nil {
		return "", err
	}
	var warning string
	// Both a new login fence and the installation of the SQL guard create tables of their own.
	createsTables := len(s.protectLogin) > 0 || tableSQL != "" && !s.remove
	if d == guard.Postgres && createsTables {
		warning = pgfence.PublicationWarning
	}
	// Both methods join the parts. Script adds what the database's command-line client needs, and Plain does not.
	if s.plain {
		return d.Plain(loginSQL, tableSQL, warning), nil
	}
	return d.Script(loginSQL, tableSQL, warning), nil
}

// uninstall returns the SQL for --remove, which drops the SQL guard. If --unprotect is also given, it puts the result
// of install first, because that has the SQL which unprotects those tables.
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

// install returns the SQL that installs the SQL guard, followed by the SQL for --takeover-timeout, --unprotect,
// --protect and --outbox. It joins the errors of all these flags.
func (s guardSetup) install(d guard.Dialect) (string, error) {
	text, errs := d.Schema() // the SQL guard itself
	if errs != nil {
		return "", errs
	}
	add := func(more string, err error) { text, errs = text+more, errors.Join(errs, err) }
	if s.hasTimeout {
		add(d.TakeoverTimeout(s.takeoverTimeout))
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
	return text, errs
}

// failPipeline returns err. If err is not nil and stdout is a pipe or a file, it first prints invalid SQL there.
//
// A pipeline such as "fencepost guard sql … | psql" has the exit code of its last command, and every database's
// client succeeds on empty input. The invalid SQL makes that client fail, so that a script notices the error.
func failPipeline(env *environment, err error) error {
	out, ok := env.stdout.(*os.File)
	if err == nil || !ok {
		return err
	}
	if info, statErr := out.Stat(); statErr == nil && info.Mode()&os.ModeCharDevice == 0 {
		// The first line makes psql exit with an error code after a failure, and the second is the invalid statement.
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
