package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/cluster"
	"fencepost/httpapi/wire"
)

func newTransferCommand(env *environment) *cobra.Command {
	var to string
	c := &cobra.Command{
		Use: "transfer [NAME]", Short: "Hand leadership to another node",
		Args: cobra.MatchAll(arguments(0, "NAME"), func(_ *cobra.Command, args []string) error {
			if len(args) == 1 && to != "" && to != args[0] {
				return fmt.Errorf("%q and --to %q name different nodes: leave out --to", args[0], to)
			}
			return nil
		}),
		Long: `Hand leadership to another node. This takes milliseconds.

Without a name, the healthy voter with the newest log gets it. A node that is stopped
with SIGTERM hands over by itself.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if to = args[0]; to == "" {
					env.warn("NAME is empty, and counts as left out")
				}
			} else if to != "" {
				fmt.Fprintln(env.stderr, "--to is deprecated: give the node's name as an argument")
			}
			c, ctx, done, err := env.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			leader, err := c.Transfer(ctx, to)
			if err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(wire.Transferred{Leader: leader})
			}
			_, err = fmt.Fprintf(env.stdout, "%s leads\n", leader)
			return err
		},
	}
	// Not MarkDeprecated: cobra would print its warning to stdout, in front of the JSON.
	c.Flags().StringVar(&to, "to", "", "deprecated: the same as NAME")
	return c
}

func newRemoveCommand(env *environment) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "remove NAME [--force]", Short: "Remove a node from the cluster", Args: arguments(1, "NAME"),
		Long: `Remove a node from the cluster, whether it is running or not.

If it is the leader, it hands over leadership first. The removal is refused if the other
voters would have no majority without the node. A removed node takes no part in the
cluster any more. Stop it, or delete its data directory to let it join as a new member.

To replace a node, let the new one join first and remove the old one then. One that
comes back with an empty data directory, under its old name, takes its own place.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, ctx, done, err := env.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			if err := c.RemoveMember(ctx, args[0], force); err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(wire.MemberRemoved{Removed: true, Name: args[0]})
			}
			fmt.Fprintf(env.stdout, "removed %s from the cluster\n", args[0])
			if s, err := c.Cluster(ctx); err == nil && !s.Removed {
				text, _ := health(s)
				fmt.Fprintln(env.stdout, text)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&force, "force", false, "remove it even if the other nodes can't form a majority: the cluster may stop")
	return c
}

func newJoinCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use: "join URL", Short: "Make the node at URL a member", Args: arguments(1, "URL"),
		Long: `Make the node at URL, which has no cluster yet, a member of the cluster at --endpoints.

A node joins by itself if --peers names a member when it is started: that is all that
is needed. This command is for one that asked before its peers were there, and for
seeing why a join is refused. The node enters the cluster once one of its --peers
lists it; it has a vote when it has caught up.`,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, ctx, done, err := env.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			node, err := introduce(ctx, env, args[0])
			if err != nil {
				return err
			}
			if err := c.Join(ctx, *node); err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(wire.Joined{Joined: true})
			}
			_, err = fmt.Fprintf(env.stdout, "%s (%s) is a member; it gets a vote when it has caught up\n", node.Name, node.ID)
			return err
		},
	}
}

// introduce asks a node who it is.
func introduce(ctx context.Context, env *environment, url string) (*wire.JoinRequest, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(url, "/")+cluster.PeerStatusPath, nil)
	if err != nil {
		return nil, usageError(fmt.Errorf("%q is not a URL like http://host:port: %w", url, err))
	}
	if env.authToken != "" {
		req.Header.Set("Authorization", "Bearer "+env.authToken)
	}
	asking, err := env.httpClient()
	if err != nil {
		return nil, err
	}
	resp, err := asking.Do(req)
	if err != nil {
		return nil, fmt.Errorf("the node to join does not answer: %w", err)
	}
	defer resp.Body.Close()
	var f cluster.PeerStatus
	if err := json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&f); err != nil || f.ID == "" || resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s is not a fencepost node: it answered %s", url, resp.Status)
	}
	if f.Removed {
		return nil, fmt.Errorf("node %s was removed from its cluster: wipe its data directory, and it joins again as a new member", f.Name)
	}
	return &wire.JoinRequest{Name: f.Name, ID: f.ID, RaftAddr: f.RaftAddr, HTTPAddr: f.HTTPAddr, Voter: true, ClusterID: f.ClusterID, Member: f.ClusterID != ""}, nil
}
