package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

func newClusterCommand(env *environment) *cobra.Command {
	return newGroupCommand("cluster", "Show a running cluster, and change its members", newStatusCommand(env),
		newTransferCommand(env), newRemoveCommand(env), newJoinCommand(env))
}

func newStatusCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use: "status", SuggestFor: []string{"members", "member", "nodes", "health", "endpoint"}, Short: "Show nodes, leader and health", Args: arguments(0),
		Long: `Show nodes, leader and health.

The first line says how many more nodes may fail. Only nodes count that are up and
have caught up with the leader. The command exits with 0 if a majority of the voters
is ready, and with 3 if not (NO QUORUM, or STARTING before a new cluster has formed),
so a script can use it as a health check.

It begins with ATTENTION instead of OK if a limit is reached, or if a node has rejected
its changed permissions or TLS files. The next lines say what to do; the exit code stays 0.
The last table shows each limit for the node where it is fullest.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, ctx, done, err := env.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			s, err := c.Cluster(ctx)
			if err != nil {
				return err
			}
			gone := ""
			if s.Removed {
				s, gone = env.stillMembers(ctx, s)
			}
			if gone != "" && env.output != outputJSON {
				fmt.Fprintln(env.stdout, gone)
			}
			text, quorum := health(s)
			switch {
			case env.output == outputJSON:
				err = env.printJSON(s)
			case s.Removed: // what it knows is of the past
			default:
				err = printStatus(env, s, text)
			}
			if err == nil && !quorum {
				err = &statusError{code: exitUnavailable}
			}
			return err
		},
	}
}

// stillMembers asks the endpoints one by one, since one of them is a node that was
// removed: the status is of the first that was not, and gone names the others.
func (e *environment) stillMembers(ctx context.Context, removed *wire.Cluster) (s *wire.Cluster, gone string) {
	s = removed
	var urls []string
	opts, err := e.clientOptions()
	if err != nil {
		return s, "" // which the client that brought s would have met
	}
	for _, url := range e.endpoints {
		c, err := client.New([]string{url}, append(opts, client.WithoutRetry())...)
		if err != nil {
			continue
		}
		if got, err := c.Cluster(ctx); err == nil && got.Removed {
			urls = append(urls, url)
		} else if err == nil && s.Removed {
			s = got
		}
		c.Close()
	}
	if len(urls) == 0 {
		urls = []string{"a node"}
	}
	return s, "REMOVED: " + strings.Join(urls, ", ") + " was removed from its cluster. Stop it, or wipe its data directory, and it joins again as a new member."
}

// printStatus begins with the sentence that a person on call looks for.
func printStatus(env *environment, s *wire.Cluster, health string) error {
	fmt.Fprintln(env.stdout, health)
	for _, line := range statusWarnings(s) {
		fmt.Fprintln(env.stdout, printable(line))
	}
	leader := s.Leader
	if leader == "" {
		leader = "none"
	}
	fmt.Fprintf(env.stdout, "cluster %s, leader %s, term %d, index %d, floor %d\n\n", s.ClusterID, leader, s.Term, s.Index, s.Floor)
	if f := s.FloorLease; f != nil {
		fmt.Fprintf(env.stdout, "lease %q, held since token %d, keeps %d watermarks of deleted keys: they take up room until it is released\n\n", f.Name, f.Token, f.Watermarks)
	}
	if others := otherPermissions(s); others != "" {
		fmt.Fprintf(env.stdout, "OTHER PERMISSIONS: the --auth-file of %s differs from the leader's: copy the right one to all nodes\n\n", others)
	}
	rows := [][]string{{"NODE", "ROLE", "STATE", "BEHIND", "LAST CONTACT", "HTTP", "RAFT", "VERSION"}}
	for _, n := range s.Nodes {
		behind, contact := "-", "-"
		if n.AppliedIndex > 0 {
			behind = entriesBehind(max(s.Index, n.AppliedIndex) - n.AppliedIndex)
		}
		if !n.Leader && answers(n) {
			contact = duration(n.LastContactMS) + " ago"
		}
		rows = append(rows, []string{n.Name, n.Role, nodeState(n), behind, contact, n.HTTPAddr, n.RaftAddr, n.Version})
	}
	if err := env.table(rows...); err != nil {
		return err
	}
	return printLimits(env, s)
}

// otherPermissions names the nodes whose permissions are not the leader's. An old file on one node
// lets in whoever has an old token.
func otherPermissions(s *wire.Cluster) string {
	var names []string
	i := slices.IndexFunc(s.Nodes, func(n wire.Node) bool { return n.Leader })
	for _, n := range s.Nodes {
		if i >= 0 && n.Permissions != s.Nodes[i].Permissions && answers(n) {
			names = append(names, n.Name)
		}
	}
	return strings.Join(names, ", ")
}

// entriesBehind knows that a restore moves the index by more than nodes are ever behind.
func entriesBehind(n uint64) string {
	if n >= 1<<30 {
		return "before a restore"
	}
	return fmt.Sprintf("%d entries", n)
}

func nodeState(n wire.Node) string {
	switch {
	case n.Leader && n.Healthy:
		return "leader"
	case n.Leader:
		return "leader, UNHEALTHY"
	case n.Healthy:
		return "ok"
	case answers(n): // but it is out of touch, has not caught up, or should not lead
		return "NOT READY"
	}
	return "DOWN"
}

// answers says whether anything was heard of the node itself.
func answers(n wire.Node) bool { return n.Healthy || n.AppliedIndex > 0 || n.LastContactMS > 0 }

// health says how many more nodes may fail, and whether there is a majority.
func health(s *wire.Cluster) (text string, quorum bool) {
	if len(s.Nodes) == 0 {
		return "STARTING: this node has no cluster yet; look again in a moment", false
	}
	var voters, up, answer int
	var down []string
	for _, n := range s.Nodes {
		if n.Role == wire.RoleVoter {
			voters++
			if n.Healthy {
				up++
			}
			if answers(n) {
				answer++
			}
		}
		if !n.Healthy {
			down = append(down, n.Name)
		}
	}
	spare := up - (voters/2 + 1)
	quorum = voters > 0 && spare >= 0
	text = fmt.Sprintf("OK: %d of %d voters are up", up, voters)
	switch {
	case !quorum && s.Leader == "" && answer > voters/2:
		text = fmt.Sprintf("NO LEADER: %d of %d voters answer. Look again in a moment: an election takes about a second", answer, voters)
	case !quorum:
		text = fmt.Sprintf("NO QUORUM: %d of %d voters are ready, %d answer", up, voters, answer)
	case len(down) > 0:
		text = fmt.Sprintf("DEGRADED: %d of %d voters are up, not %s", up, voters, strings.Join(down, ", "))
	case needsAttention(s):
		text = fmt.Sprintf("ATTENTION: %d of %d voters are up", up, voters)
	}
	if spare > 0 {
		text += fmt.Sprintf("; %d more may fail", spare)
	}
	if spare == 0 && quorum {
		text += "\nWARNING: one more failure loses the quorum, and nothing can be acquired, renewed or written"
	}
	return text, quorum
}
