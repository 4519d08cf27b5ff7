package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/options"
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
	completeCommand(env, root)
	completeFlag(root, "output", func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return outputs(cmd), cobra.ShellCompDirectiveNoFileComp
	})
}

// completeCommand follows the declarations of a command, its flags and its subcommands.
func completeCommand(env *environment, cmd *cobra.Command) {
	switch {
	case cmd.HasSubCommands():
		for _, sub := range cmd.Commands() {
			completeCommand(env, sub)
		}
	case options.CommandHas(cmd, options.LeaseArgument):
		cmd.ValidArgsFunction = firstArgument(env.completion(listLeases))
	case options.CommandHas(cmd, options.KeyArgument):
		cmd.ValidArgsFunction = firstArgument(env.completion(listKeys))
	case options.CommandHas(cmd, options.NodeArgument):
		cmd.ValidArgsFunction = firstArgument(env.completion(listNodes))
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if options.Has(f, options.LeaseName) {
			completeFlag(cmd, f.Name, env.completion(listLeases))
		} else if choices := options.Choices(f); choices != nil {
			completeFlag(cmd, f.Name, cobra.FixedCompletions(choices, cobra.ShellCompDirectiveNoFileComp))
		}
	})
}

func firstArgument(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 { // such as the command behind 'lock NAME --'
			return nil, cobra.ShellCompDirectiveDefault
		}
		return complete(cmd, args, begun)
	}
}

func completeFlag(cmd *cobra.Command, name string, complete cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(name, complete); err != nil {
		panic(err)
	}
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
