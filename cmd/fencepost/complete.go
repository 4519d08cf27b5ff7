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

// This file provides shell completion. It asks the cluster for the names of leases, keys and nodes.

const (
	completionTimeout = time.Second // the longest that the user waits for the cluster after pressing Tab
	completionsShown  = 100         // the most leases or keys that are offered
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
	const withValues = false
	keys, _, err := c.List(ctx, client.Page{Prefix: prefix, Limit: completionsShown}, withValues)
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

// addCompletions registers the completions for the arguments and flags of all subcommands.
func addCompletions(env *environment, root *cobra.Command) {
	completeCommand(env, root)
	completeFlag(root, "output", func(cmd *cobra.Command, _ []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return outputFormats(cmd), cobra.ShellCompDirectiveNoFileComp
	})
}

// completeCommand registers completions for cmd and, recursively, its subcommands. The traits of a command say what
// kind of name its first argument is. A flag completes to a lease name, or to its declared choices.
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

// firstArgument restricts complete to the first argument. Later arguments get the shell's default completion.
func firstArgument(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) > 0 { // such as the job's command after 'lock NAME --'
			return nil, cobra.ShellCompDirectiveDefault
		}
		return complete(cmd, args, typed)
	}
}

func completeFlag(cmd *cobra.Command, name string, complete cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(name, complete); err != nil {
		panic(err)
	}
}

// completion returns a completion function that offers the names that list fetches from the cluster. After any error,
// it offers nothing.
func (e *environment) completion(list lister) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
		noFileNames := cobra.ShellCompDirectiveNoFileComp
		// Apply the environment variables and the configuration file, which may name the endpoints and credentials.
		if configure(e, cmd, nil) != nil {
			return nil, noFileNames
		}
		e.timeout = min(e.timeout, completionTimeout)
		c, ctx, done, err := e.connect(cmd.Context(), noExtraTime)
		if err != nil {
			return nil, noFileNames
		}
		defer done()
		names, _ := list(ctx, c, typed)
		return names, noFileNames
	}
}
