package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

// moving is the flags of kv move.
type moving struct {
	token, toToken uint64
	from, to, key  string
	open, force    bool
}

func newMoveCommand(env *environment) *cobra.Command {
	var m moving
	c := &cobra.Command{
		Use:   "move KEY {--to LEASE | --open} --token N",
		Short: "Give a key to another lease, or open it to all",
		Long: `Give a key to another lease, or open it to all.

A key belongs to the lease that created it, and only that lease can change it. To move a
key, you need the tokens of both leases (--token and --to-token), and both must be held. If the second is refused as stale, release its lease and acquire it again,
then move.

--open needs --token alone. --force needs --to-token alone; it is for operators.`,
		Args: arguments(1, "KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := m.check(); err != nil {
				return exit.UsageError(err)
			}
			c, ctx, done, err := env.connect(withKey(cmd.Context(), m.key))
			if err != nil {
				return err
			}
			defer done()
			return m.run(ctx, c, env, args[0])
		},
	}
	f := c.Flags()
	f.StringVar(&m.to, "to", "", "the lease that gets the key")
	f.StringVar(&m.from, "from", "", "the lease that has the key (default: the one that the key names)")
	tokenFlag(f, &m.token)
	options.Number(f, &m.toToken, "to-token", 1, wire.MaxNumber, "token of the lease that gets the key")
	f.BoolVar(&m.open, "open", false, "any lease can change the key from now on")
	f.BoolVar(&m.force, "force", false, "move the key without a token of the lease that has it")
	keyFlag(c, &m.key)
	return c
}

func (m *moving) check() error {
	switch {
	case m.open == (m.to != ""):
		return errors.New("give either --to or --open")
	case m.open && m.force:
		return errors.New("--open needs a token of the lease that has the key; to open it by force, move it to a lease of yours with --force first")
	case !m.open && m.toToken == 0:
		return errors.New("--to-token is missing: acquire " + display.Quoted(m.to) + " to get one")
	case m.force == (m.token != 0):
		return errors.New("give either --token (of the lease that has the key) or --force")
	}
	return nil
}

func (m *moving) run(ctx context.Context, c *client.Client, env *environment, key string) error {
	to := client.LeaseToken{Lease: m.to, Token: m.toToken}
	if m.force {
		if err := c.ForceMove(ctx, key, to); err != nil {
			return err
		}
		return m.print(env, key)
	}
	if m.from == "" {
		k, err := c.Get(ctx, key)
		if err != nil {
			return err
		}
		if k.Lease == "" && m.open {
			return m.print(env, key) // it is open already
		}
		m.from = k.Lease
	}
	from := client.LeaseToken{Lease: m.from, Token: m.token}
	var err error
	if m.open {
		err = c.Open(ctx, key, from)
	} else {
		err = c.Move(ctx, key, from, to)
	}
	if err != nil {
		return err
	}
	return m.print(env, key)
}

func (m *moving) print(env *environment, key string) error {
	return env.table(map[string]string{"key": key, "lease": m.to}, []string{"KEY", "LEASE"}, []string{key, leaseOrOpen(m.to)})
}
