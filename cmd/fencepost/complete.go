package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

const (
	completionTimeout = time.Second // a shell waits for so long after Tab
	completionsShown  = 100
)

// A lister finds names that begin with a prefix.
type lister func(ctx context.Context, c *client.Client, prefix string) ([]string, error)

func listLeases(ctx context.Context, c *client.Client, prefix string) (names []string, err error) {
	page, err := c.ListLeases(ctx, client.Page{Prefix: prefix, Limit: completionsShown})
	if err != nil {
		return nil, err
	}
	for _, l := range page.Leases {
		names = append(names, l.Name)
	}
	return names, nil
}

func listKeys(ctx context.Context, c *client.Client, prefix string) (names []string, err error) {
	keys, _, err := c.List(ctx, client.Page{Prefix: prefix, Limit: completionsShown}, false)
	for _, k := range keys {
		names = append(names, k.Key)
	}
	return names, err
}

func listNodes(ctx context.Context, c *client.Client, prefix string) (names []string, err error) {
	s, err := c.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range s.Nodes {
		if strings.HasPrefix(n.Name, prefix) {
			names = append(names, n.Name)
		}
	}
	return names, nil
}

// addCompletions tells the shell what Tab can complete: names come from the cluster.
func addCompletions(env *environment, root *cobra.Command) {
	command := func(path string) *cobra.Command {
		c, _, err := root.Find(strings.Fields(path))
		if err != nil {
			panic(err)
		}
		return c
	}
	for path, list := range map[string]lister{
		"lock": listLeases, "acquire": listLeases, "renew": listLeases, "release": listLeases, "leases": listLeases, "unblock": listLeases, "history": listLeases,
		"kv get": listKeys, "kv put": listKeys, "kv delete": listKeys, "kv fence": listKeys, "kv move": listKeys, "kv list": listKeys,
		"cluster remove": listNodes, "cluster transfer": listNodes,
	} {
		complete := env.completion(list)
		command(path).ValidArgsFunction = func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
			if len(args) > 0 { // such as the command behind 'lock NAME --'
				return nil, cobra.ShellCompDirectiveDefault
			}
			return complete(cmd, args, begun)
		}
	}
	flag := func(path, name string, complete cobra.CompletionFunc) {
		if err := command(path).RegisterFlagCompletionFunc(name, complete); err != nil {
			panic(err)
		}
	}
	flag("kv move", "to", env.completion(listLeases))
	flag("kv move", "from", env.completion(listLeases))
	for _, path := range []string{"kv put", "kv delete", "kv fence"} {
		flag(path, "lease", env.completion(listLeases))
		flag(path, "guard", oneOf(string(client.Latest), string(client.Held)))
	}
	flag("watch", "kind", oneOf(wire.WatchLease, wire.WatchKV, wire.WatchRefused))
	flag("guard sql", "dialect", oneOf(dialects()...))
	for _, path := range []string{"server", "dev"} {
		flag(path, "log-level", oneOf("trace", "debug", "info", "warn", "error"))
	}
	flag("", "output", func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return outputs(cmd), cobra.ShellCompDirectiveNoFileComp
	})
}

func oneOf(values ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
}

// completion asks the cluster. Where it does not answer there is nothing to complete.
func (e *environment) completion(list lister) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		nothing := cobra.ShellCompDirectiveNoFileComp
		if configure(e, cmd, nil) != nil {
			return nil, nothing
		}
		e.timeout = min(e.timeout, completionTimeout)
		c, ctx, done, err := e.connect(cmd.Context(), 0)
		if err != nil {
			return nil, nothing
		}
		defer done()
		names, _ := list(ctx, c, begun) // none after an error
		return names, nothing
	}
}
