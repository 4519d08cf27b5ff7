package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

func newGuardCommand(env *environment) *cobra.Command {
	return newGroupCommand("guard", "Have your own database refuse outdated tokens", newGuardSQLCommand(env))
}

func newGuardSQLCommand(env *environment) *cobra.Command {
	var dialect string
	var protect []string
	var withOutbox bool
	c := &cobra.Command{
		Use:   "sql --dialect {postgres | mariadb | sqlite}",
		Short: "Print the SQL that makes your database check tokens",
		Long: `Print the SQL that makes your database check tokens. Run it once:

  fencepost guard sql --dialect postgres --protect orders | psql shop

From then on, begin each transaction that needs the lease with a call of the guard. It
fails if a newer token was used before:

  BEGIN;
  SELECT fencepost_guard('orders', 'payroll', 42);  -- resource, lease, token
  UPDATE orders SET ...;
  COMMIT;

For MariaDB it is CALL fencepost_guard(...), for SQLite INSERT INTO fencepost_guard
VALUES (...). With --protect, the table can't be changed without that call. The rules are
in docs/guide/databases.md.`,
		Args: arguments(0),
		RunE: func(*cobra.Command, []string) error {
			if dialect == "" {
				return usageError(fmt.Errorf("--dialect is missing: use one of %v", guard.Dialects()))
			}
			d := guard.Dialect(dialect)
			text, err := d.Schema()
			for _, table := range protect {
				more, failed := d.Protect(table)
				text, err = text+more, errors.Join(err, failed)
			}
			if withOutbox && err == nil {
				var more string
				more, err = outbox.Schema(d)
				text += "\n" + more
			}
			if err != nil {
				return usageError(err)
			}
			_, err = fmt.Fprint(env.stdout, text)
			return err
		},
	}
	c.Flags().StringVar(&dialect, "dialect", "", "the database: postgres, mariadb or sqlite")
	c.Flags().StringSliceVar(&protect, "protect", nil, "also refuse changes of this table by transactions without the guard (postgres and mariadb)")
	c.Flags().BoolVar(&withOutbox, "outbox", false, "also make the tables of the Go package fencepost/guard/outbox")
	return c
}

func dialects() (names []string) {
	for _, d := range guard.Dialects() {
		names = append(names, string(d))
	}
	return names
}
