package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/status"
	"fencepost/httpapi/wire"
	"fencepost/internal/endpointlist"
)

// This file defines the subcommands of 'fencepost cluster': status, transfer, remove and join.
//
// An endpoint may lead to a node whose view of the cluster is outdated. Its status (a wire.Cluster) shows that in one
// of two ways:
//   - Removed is set: the node was removed from the cluster.
//   - ReplacedBy is set: 'fencepost recover' has made a new cluster, with that ID, and so this node has stopped
//     serving.
//
// Several functions here then ask the other endpoints for a more useful status.

func newClusterCommand(env *environment) *cobra.Command {
	return newGroupCommand("cluster", "Show a running cluster, and change its members", newStatusCommand(env),
		newTransferCommand(env), newRemoveCommand(env), newJoinCommand(env), newChartHookCommand(env))
}

func newStatusCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use: "status", SuggestFor: []string{"members", "member", "nodes", "health", "endpoint"}, Short: "Show nodes, leader and health", Args: arguments(0),
		Long: `Show nodes, leader and health.

The first line says how many more nodes may fail. Only nodes count that are up and
have caught up with the leader. The command exits with 0 if a majority of the voters
is ready, and with 3 if not (NO QUORUM, NO LEADER, or STARTING before a new cluster
has formed), so a script can use it as a health check. REPLACED exits with 3, too,
unless another endpoint shows a cluster that serves. So does AT RISK: the Raft
certificates have expired, and the cluster works only until its connections close.

It begins with ATTENTION instead of OK if a limit is reached, if a certificate or a CA is
about to expire, or if a node has rejected its changed permissions or TLS files. The next
lines say what to do; the exit code stays 0. A line with NOTE is less urgent: for example,
an old backup, a disk that fills up, or names that are blocked since a restore.
The last table shows each limit for the node where it is fullest.`,
		RunE: env.connected(func(ctx context.Context, c *client.Client, _ []string) error {
			s, err := c.Cluster(ctx)
			if err != nil {
				return err
			}
			// A removed node answered. Use a current member's status instead, if an endpoint has one.
			if s.Removed {
				var notice string
				s, notice = env.statusFromMember(ctx, s)
				if notice != "" && env.output != outputJSON {
					fmt.Fprintln(env.stdout, notice)
				}
			}
			// The node that answered has stopped because of a recovery. Prefer the status of a cluster that still
			// works, but also tell the user about the stopped node.
			if stopped := s; stopped.ReplacedBy != "" {
				s = env.clusterInsteadOf(ctx, stopped)
				switch {
				// s describes the stopped node's own cluster: add that node's warnings to those in s.
				case s.ClusterID == stopped.ClusterID:
					status.AddProblems(s, stopped.Problems)
				// s describes the new cluster. Report the old one among the warnings in JSON, or else before the
				// text.
				case env.output == outputJSON:
					status.AddProblems(s, status.ReplacedProblems(stopped))
				default:
					fmt.Fprint(env.stdout, status.ReplacedNotice(stopped))
				}
			}
			env.warnOfOwnCertificate()
			_, hasQuorum := status.Health(s)
			switch {
			case env.output == outputJSON:
				err = env.printJSON(s)
			case s.Removed: // a removed node's view of the cluster is outdated, so print no table
			default:
				err = status.Print(env.stdout, s)
			}
			if err == nil && !hasQuorum {
				err = exit.With(exit.Unavailable, nil) // only sets the exit code: the output has given the reason
			}
			return err
		}),
	}
}

// warnOfOwnCertificate warns if the user's client certificate expires within a week. The cluster's status covers only
// the nodes' certificates.
func (e *environment) warnOfOwnCertificate() {
	for _, file := range []string{e.tls.Cert, e.tls.Key} {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe can't be read twice
			return
		}
	}
	// The option Use is only a label for messages. own.Left is the time until it expires.
	own, err := certs.Open(certs.Files{Cert: e.tls.Cert, Key: e.tls.Key}, certs.Options{Use: "client"})
	if err == nil && own.Left() < 7*24*time.Hour {
		e.warn("your client certificate %s is valid only until %s", e.tls.Cert, time.Now().Add(own.Left()).UTC().Format("2006-01-02 15:04 UTC"))
	}
}

// statusFromMember looks for a better status than removed, which came from a node that was removed from the cluster.
// It asks every endpoint, and returns the status of the first node that is still a member. If there is none, it
// returns removed itself. notice is a message that names the endpoints of the removed nodes.
func (e *environment) statusFromMember(ctx context.Context, removed *wire.Cluster) (s *wire.Cluster, notice string) {
	s = removed
	var removedURLs []string
	for url, answer := range e.eachStatus(ctx) {
		if answer.Removed {
			removedURLs = append(removedURLs, url)
		} else if s.Removed { // no member's status has been found yet
			s = answer
		}
	}
	return s, "REMOVED: " + cmp.Or(strings.Join(removedURLs, ", "), "a node") + " was removed from its cluster. Stop it, or wipe its data directory, and it joins again as a new member."
}

// clusterInsteadOf chooses the status to show after a node has answered that it stopped because of a recovery. It
// asks every endpoint, and returns, in this order of preference:
//   - the status of the stopped node's own cluster, if that still has a leader and a quorum;
//   - the status of the new cluster that the recovery made;
//   - stopped itself.
func (e *environment) clusterInsteadOf(ctx context.Context, stopped *wire.Cluster) *wire.Cluster {
	best := stopped
	for _, answer := range e.eachStatus(ctx) {
		switch {
		case answer.Removed: // skip it
		case answer.ClusterID == stopped.ClusterID && status.HasLeaderAndQuorum(answer):
			return answer
		case answer.ClusterID == stopped.ReplacedBy && best == stopped: // the first answer from the new cluster
			best = answer
		}
	}
	return best
}

// eachStatus yields each endpoint's URL and status, in the order of --endpoints, and skips endpoints that fail. It
// asks them concurrently, so that an unresponsive endpoint doesn't use up the timeout for the others.
func (e *environment) eachStatus(ctx context.Context) iter.Seq2[string, *wire.Cluster] {
	return func(yield func(string, *wire.Cluster) bool) {
		opts, err := e.clientOptions()
		if err != nil {
			return // can't normally happen: the caller has already created a client with these options
		}
		opts = append(opts, client.WithoutRetry(), client.WithLogger(slog.New(slog.DiscardHandler)))
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		answers := make([]chan *wire.Cluster, len(e.endpoints))
		for i, url := range e.endpoints {
			answers[i] = make(chan *wire.Cluster, 1)
			wg.Go(func() { answers[i] <- statusAt(ctx, url, opts) })
		}
		for i, url := range e.endpoints {
			if answer := <-answers[i]; answer != nil && !yield(url, answer) {
				return
			}
		}
	}
}

// statusAt returns the cluster's status as one endpoint reports it, or nil after any error.
func statusAt(ctx context.Context, url string, opts []client.Option) *wire.Cluster {
	c, err := client.New([]string{url}, opts...)
	if err != nil {
		return nil
	}
	defer c.Close()
	answer, err := c.Cluster(ctx)
	if err != nil {
		return nil
	}
	return answer
}

// needMember returns an error if every node that answers was removed from the cluster. A removed node answers
// requests as if an election were in progress, so the caller's request would be retried until it timed out.
// needMember ignores all other failures: the caller's request will report them.
func (e *environment) needMember(ctx context.Context, c *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, e.timeout/4) // leaves most of the time for the caller's request
	defer cancel()
	s, err := c.Cluster(ctx)
	if err != nil || !s.Removed {
		return nil
	}
	// Let the caller go on if another endpoint is a member, or if the time ran out before all had answered.
	s, _ = e.statusFromMember(ctx, s)
	if !s.Removed || ctx.Err() != nil {
		return nil
	}
	return exit.With(exit.Unavailable, errors.New("nothing was changed: the nodes that answer were removed from the cluster. Put a running member into --endpoints"))
}

func newTransferCommand(env *environment) *cobra.Command {
	c := &cobra.Command{
		Use: "transfer [NAME]", Short: "Hand leadership to another node", Args: arguments(0, "NAME"),
		Long: `Hand leadership to another node. This takes milliseconds.

Without a name, the healthy voter with the newest log gets it. A node that is stopped
with SIGTERM hands over by itself.`,
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			var to string
			if len(args) == 1 {
				to = args[0]
				if to == "" {
					env.warn("NAME is empty, and counts as left out")
				}
			}
			leader, err := c.Transfer(ctx, to) // "" lets the leader choose
			if err != nil {
				return err
			}
			return env.printf(wire.Transferred{Leader: leader}, "%s leads\n", leader)
		}),
	}
	return options.DeclareCommand(c, options.NodeArgument)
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
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if err := env.needMember(ctx, c); err != nil {
				return fmt.Errorf("remove member %s: %w", args[0], err)
			}
			if err := c.RemoveMember(ctx, args[0], force); err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(wire.MemberRemoved{Removed: true, Name: args[0]})
			}
			fmt.Fprintf(env.stdout, "removed %s from the cluster\n", args[0])
			// Also print how many more nodes may now fail. The removal has succeeded even if this status can't be
			// read.
			if s, err := c.Cluster(ctx); err == nil && !s.Removed {
				text, _ := status.Health(s)
				fmt.Fprintln(env.stdout, text)
			}
			return nil
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "remove it even if the other nodes can't form a majority: the cluster may stop")
	return options.DeclareCommand(c, options.NodeArgument)
}

func newJoinCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use: "join URL", Short: "Make the node at URL a member", Args: arguments(1, "URL"),
		Long: `Make the node at URL, which has no cluster yet, a member of the cluster at --endpoints.
URL may be host:port, which gets the scheme that it would have in --endpoints.

A node joins by itself if --peers names a member when it is started: that is all that
is needed. This command is for one that asked before its peers were there, and for
seeing why a join is refused. The node enters the cluster once one of its --peers
lists it; it has a vote when it has caught up.`,
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			url, err := joinURL(env, args[0])
			if err != nil {
				return exit.UsageError(err)
			}
			node, err := joinRequestFor(ctx, env, url)
			if err != nil {
				return err
			}
			if err := c.Join(ctx, *node); err != nil {
				return err
			}
			return env.printf(wire.Joined{Joined: true}, "%s (%s) is a member; it gets a vote when it has caught up\n", node.Name, node.ID)
		}),
	}
}

// joinURL returns the URL for the argument of 'cluster join'. The auth token is sent there, so the argument gets the
// same scheme, checks and warning as one more item of --endpoints.
func joinURL(env *environment, argument string) (string, error) {
	all := endpointlist.WithSchemes(slices.Concat(env.endpoints, []string{argument}), env.schemeSettings())
	added := all[len(env.endpoints):]
	if len(added) != 1 {
		return "", errors.New("give the URL of exactly one node to join")
	}
	if err := checkEndpoints(added); err != nil {
		return "", fmt.Errorf("the node to join: %w", err)
	}
	url := added[0]
	alreadyWarned := slices.Contains(env.endpoints, url)
	if env.asksForTLS && !endpointlist.UsesTLS(url) && !alreadyWarned {
		env.warn("%s", options.PlainHTTPWarning(url))
	}
	return url, nil
}

// joinRequestFor asks the node at url for its identity and addresses, and returns the request that adds it as a
// member.
func joinRequestFor(ctx context.Context, env *environment, url string) (*wire.JoinRequest, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(url, "/")+cluster.PeerStatusPath, nil)
	if err != nil {
		return nil, err
	}
	httpClient, err := env.authorizedHTTPClient(req)
	if err != nil {
		return nil, err
	}
	resp, err := httpClient.Do(req)
	if errors.Is(err, http.ErrSchemeMismatch) {
		return nil, fmt.Errorf("the server at %s does not speak TLS: to use it unencrypted, write its URL with http://", req.URL.Host)
	}
	if err != nil {
		return nil, fmt.Errorf("the node to join does not answer: %w", err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	// Check this before err: a TLS server may reset the connection right after its answer.
	if endpointlist.RefusesPlainHTTP(resp, body) {
		return nil, fmt.Errorf("the server at %s accepts only TLS: write its URL with https://", req.URL.Host)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the answer of the node to join: %w", err)
	}
	var peer cluster.PeerStatus
	if err := json.Unmarshal(body, &peer); err != nil || peer.ID == "" || resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s is not a fencepost node: it answered %s", url, resp.Status)
	}
	if peer.Removed {
		return nil, fmt.Errorf("node %s was removed from its cluster: wipe its data directory, and it joins again as a new member", peer.Name)
	}
	// A node that has a cluster ID has been a member before. Member says so, and makes the cluster refuse the node if
	// it was removed since.
	return &wire.JoinRequest{Name: peer.Name, ID: peer.ID, RaftAddr: peer.RaftAddr, HTTPAddr: peer.HTTPAddr, Voter: true, ClusterID: peer.ClusterID, Member: peer.ClusterID != ""}, nil
}
