package demo

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// This file has the default story, in which the workers write to a key in fencepost's own store.
//
// The demo sends a worker orders, and gets a reply to each. A finding records whether a promise was kept.
//
// With d.compareOthers, the steps also say what other lock services would do. Those texts describe the services'
// ordinary use, according to their documentation: etcd's concurrency API and leases, Consul's sessions and locks, and
// Redis' SET NX PX and replication.

// keyStory starts the cluster, and performs the steps in order.
func (d *demo) keyStory(ctx context.Context) error {
	if err := d.processes.startServers(ctx); err != nil {
		return err
	}
	c, err := client.New(d.processes.urls, client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	defer c.Close()
	leader, err := d.awaitLeader(ctx, c, exceptNone)
	if err != nil {
		return err
	}
	d.printStep("Three servers form a cluster: %s. %s leads.", d.processes.describeServers(), leader.name)
	a, grantA, err := d.startA(ctx)
	if err != nil {
		return err
	}
	b, grantB, err := d.stopAAndStartB(ctx, a, grantA)
	if err != nil {
		return err
	}
	lastWriteB, err := d.killLeader(ctx, c, b, grantB)
	if err != nil {
		return err
	}
	return d.wakeA(ctx, c, a, b, grantB, lastWriteB)
}

// A tenure describes A's lease at the time of A's last check.
type tenure struct {
	token   uint64
	checked time.Time     // just before A was told to check
	left    time.Duration // how much longer A could count on the lease then
}

// writeDraft has A acquire the lease, write the key, and check that it still holds the lease. If the machine is so
// slow that the lease expires in between, A starts over, until ctx is done.
func writeDraft(ctx context.Context, a *worker) (tenure, error) {
	for {
		got, err := a.carryOut(ctx, order{Do: doAcquire, TTL: demoTTL})
		if err != nil {
			return tenure{}, err
		}
		// Overdue means that A's lease has expired by A's own clock. A write that failed for that reason is no error.
		if put, err := a.carryOut(ctx, order{Do: doPut, Value: "A's first draft"}); err != nil && !put.Overdue {
			return tenure{}, err
		}
		checked := time.Now()
		held, err := a.carryOut(ctx, order{Do: doCheck})
		if err != nil || held.Held {
			return tenure{got.Token, checked, time.Duration(held.LeftMS) * time.Millisecond}, err
		}
		// A has lost the lease. Unless its own deadline had passed, the cluster has ended the lease early.
		if !held.Overdue {
			return tenure{}, fmt.Errorf("P7 is broken: the cluster ended A's lease %dms early", held.LeftMS)
		}
	}
}

// startA starts worker A, which acquires the lease, writes, and checks its lease one last time.
func (d *demo) startA(ctx context.Context) (a *worker, got tenure, err error) {
	if a, err = d.processes.startWorker("A"); err != nil {
		return nil, got, err
	}
	if got, err = writeDraft(ctx, a); err != nil {
		return nil, got, err
	}
	d.printStep("A (pid %d) takes the lease %q, for %s at a time.\nIt is given token %d. Under it A writes %s = \"A's first draft\".", a.pid(), demoLease, demoTTL, got.token, demoKey)
	d.compareOthers("etcd", "gives a lock a number, too: its revision",
		"Consul", "the same: the lock's index",
		"Redis", "gives the lock a random value, which doesn't say who is newer")
	return a, got, nil
}

// stopAAndStartB pauses A between its check and its next write. Then it starts B, which waits for the lease and
// writes. It returns B, and the reply to B's acquire.
func (d *demo) stopAAndStartB(ctx context.Context, a *worker, grantA tenure) (b *worker, got reply, err error) {
	if err := a.stop(ctx); err != nil {
		return nil, got, err
	}
	stopped := time.Now()
	d.printStep("A makes sure that it holds the lease (it does), and is about to write again.\nHere A is stopped (SIGSTOP): a long pause, a starved container, a suspended\nmachine.")
	if b, got, err = d.processes.startBAndAwaitLease(ctx); err != nil {
		return nil, got, err
	}
	granted := time.Now()
	if _, err = b.carryOut(ctx, order{Do: doPut, Value: "B's report"}); err != nil {
		return nil, got, err
	}
	d.printStep("B (pid %d) waits. %s later A's time is up.\nB is given token %d, for %.0f minutes, and writes %s = \"B's report\".", b.pid(), granted.Sub(stopped).Round(10*time.Millisecond), got.Token, demoLongTTL.Minutes(), demoKey)
	d.compareOthers("etcd", "also hands the lock on. Every lock service has to: A could be dead",
		"Consul", "does so after a lock-delay of, by default, 15 s, which makes a late\nwrite less likely",
		"Redis", "also hands it on")
	d.addFinding("P1", got.Token > grantA.token, "B's token %d is greater than A's %d", got.Token, grantA.token)
	d.addFinding("P7", !granted.Before(grantA.checked.Add(grantA.left)), "A's lease was not ended early: A could count on %s, B was granted it after %s", grantA.left, granted.Sub(grantA.checked).Round(time.Millisecond))
	return b, got, nil
}

// killLeader kills the cluster's leader with SIGKILL, and checks that B's lease and write survive the failover.
// B then writes again, and killLeader returns the reply to that write.
func (d *demo) killLeader(ctx context.Context, c *client.Client, b *worker, grantB reply) (lastWriteB reply, err error) {
	before, err := c.Get(ctx, demoKey)
	if err != nil {
		return lastWriteB, err
	}
	leader, err := d.awaitLeader(ctx, c, exceptNone) // on a busy machine, the leader may have changed
	if err != nil {
		return lastWriteB, err
	}
	leader.kill()
	killed := time.Now()
	next, err := d.awaitLeader(ctx, c, leader.name)
	if err != nil {
		return lastWriteB, err
	}
	took := time.Since(killed).Round(10 * time.Millisecond)
	after, err := c.Get(ctx, demoKey)
	if err != nil {
		return lastWriteB, err
	}
	held, err := b.carryOut(ctx, order{Do: doCheck})
	if err != nil {
		return lastWriteB, err
	}
	if lastWriteB, err = b.carryOut(ctx, order{Do: doPut, Value: "B's report, second page"}); err != nil {
		return lastWriteB, err
	}
	lease, err := c.GetLease(ctx, demoLease)
	if err != nil {
		return lastWriteB, err
	}
	d.printStep("The leader, %s, is killed (kill -9). %s leads %s later. B still holds the\nlease with token %d, and writes its second page.", leader.name, next.name, took, grantB.Token)
	d.compareOthers("etcd", "also keeps the lock; its TTL starts anew unless checkpoints are on",
		"Consul", "also keeps the lock; the session's TTL starts anew",
		"Redis", "may lose the lock: the replica that takes over may not know it yet,\nand then somebody else gets it while B has it")
	d.addFinding("P9", after.Version == before.Version && string(after.Value) == string(before.Value), "what B had written was there after the kill")
	d.addFinding("P8", held.Held && lease.Held && lease.Token == grantB.Token, "B's lease, token %d, outlived the leader", grantB.Token)
	d.addFinding("P3", len(lease.Holders) == 1, "the lease had one holder")
	return lastWriteB, nil
}

// wakeA wakes A, which sends the write that it was about to make, and checks that the cluster refuses it.
func (d *demo) wakeA(ctx context.Context, c *client.Client, a, b *worker, grantB, lastWriteB reply) error {
	late, err := a.wakeWith(ctx, order{Do: doPut, Value: "A's second draft"})
	if err != nil {
		return err
	}
	// Status is the HTTP status of a refusal, or 0 if there was none.
	tokenNotJudged := late.Status == 0 || late.Status == http.StatusTooManyRequests || late.Status >= http.StatusInternalServerError
	if late.Error != "" && tokenNotJudged {
		return fmt.Errorf("no verdict: the cluster did not answer A's late write (%s); run the demo again", late.Error)
	}
	held, err := a.carryOut(ctx, order{Do: doCheck})
	if err != nil {
		return err
	}
	stored, err := c.Get(ctx, demoKey)
	if err != nil {
		return err
	}
	answer := fmt.Sprintf("%d %s (%s)", late.Status, late.Code, late.Reason)
	if late.Status == 0 {
		answer = "nothing: the write was done"
	}
	d.printStep("A wakes (SIGCONT). To A, no time has passed: it has just checked its lease,\nso it sends its write. The cluster answers:\n\n    %s\n\n%s is %q. Only now A hears that its lease is lost.", answer, demoKey, stored.Value)
	d.compareOthers("etcd", "takes A's put, and B's report is gone; unless A made it a transaction\nthat compares its lock's revision, which is easy to forget",
		"Consul", "takes A's put as well; unless A made it a transaction that checks\nits session",
		"Redis", "takes A's SET",
		"all", "for a file, a database, another service: a lock gives out a number at\nbest, and the resource must check it. That is so with fencepost, too;\nits own keys are always checked")
	d.addFinding("P4", late.Status == http.StatusPreconditionFailed && late.Code == string(wire.CodeStaleToken), "A's late write was refused with %s", answer)
	d.addFinding("P4", string(stored.Value) == "B's report, second page" && stored.Version == lastWriteB.Version, "the key is as B left it")
	d.addFinding("P5", stored.Watermark >= grantB.Token, "the key's watermark, %d, is not below B's token", stored.Watermark)
	d.addFinding("P7", !held.Held, "A, awake and asked, knew by its own clock that its time was up")
	released, err := b.carryOut(ctx, order{Do: doRelease})
	if err != nil {
		return err
	}
	d.addFinding("P7", released.Released, "B held its lease until it gave it back")
	return nil
}

// exceptNone makes awaitLeader accept any leader.
const exceptNone = ""

// awaitLeader waits until the cluster has a leader whose name is not except, and returns that node.
func (d *demo) awaitLeader(ctx context.Context, c *client.Client, except string) (*node, error) {
	for {
		if s, err := c.Cluster(ctx); err == nil && s.Leader != "" && s.Leader != except {
			if i := slices.IndexFunc(d.processes.servers, func(n *node) bool { return n.name == s.Leader }); i >= 0 {
				return d.processes.servers[i], nil
			}
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(20 * time.Millisecond):
		}
	}
}
