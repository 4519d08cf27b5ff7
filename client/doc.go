// Package client is the Go client of fencepost, a replicated service for leases with fencing tokens.
// It is the only package that you need to import for leases and keys, and it depends only on the standard library.
//
//	c, err := client.New([]string{"http://10.0.0.1:7001", "http://10.0.0.2:7001", "http://10.0.0.3:7001"})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	err = c.Do(ctx, "jobs/nightly", func(ctx context.Context, l *client.Lease) error {
//		report, err := build(ctx) // stops when ctx ends
//		if err != nil {
//			return err
//		}
//		_, err = c.Put(ctx, "reports/today", report, l.Guard(client.Held))
//		return err
//	}, client.TTL(10*time.Second), client.Wait(time.Minute))
//
// # Leases
//
// A lease is a named lock that expires unless its holder renews it within its TTL (time to live).
//
// [Client.Do] acquires a lease, calls a function, and releases the lease when the function has returned.
// [Client.Acquire] returns a [Lease] that you release yourself. Either way, the client renews it in the
// background. If somebody else holds the lease, both return [ErrHeld] at once, unless you pass [Wait].
// To renew a lease yourself, use [Client.Grant], [Client.Renew] and [Client.Release].
//
// Do your work under [Lease.Context]. It is cancelled when the lease is lost, before anybody else can acquire it.
// A lost lease never comes back. If you acquire the name again, you get a new lease.
//
// Choose the [TTL] by how long others may wait if a holder dies. It is also how long a holder keeps
// its lease while no node answers. Ten seconds are enough to outlast the failure of a node.
//
// Built on leases are [Election], which chooses a leader, [Client.DoOnce], which runs a scheduled job on only
// one machine, and [Client.DoAll], which holds several leases. With [Slots], a lease is a semaphore.
// The package fencepost/client/presence tells which replicas of a service are up.
//
// # Fencing tokens and keys
//
// No lock can keep a process from writing after it has lost the lock: the process may be paused between
// its last check and the write. So each acquisition gets a fencing token ([Lease.Token]), a number that is
// greater than all before it. The storage must check that token, and refuse older ones.
//
// The cluster has a small key-value store that does so. A write with [Lease.Guard] carries the token. It is
// refused with [ErrStale] once somebody else has acquired the lease, or, with [Held], as soon as the lease has
// ended. Each key also remembers the greatest token that has written it, which is called its watermark, and
// refuses lower ones. To check tokens in your own database, see the package fencepost/guard.
//
// A key belongs to the lease that created it, and writes under another lease get [ErrWrongLease].
// [Client.Move] gives a key to another lease. [Client.Open], or the field Open of a [Write], lets all leases change it.
//
// Every change has an index, which is its position in the cluster's log. The version of a key is the index of
// its last write. [Client.Watch] reports changes in the order of their indexes.
// [Client.Mirror] keeps a live copy of the keys and leases under a prefix.
//
// Reads need a majority of the nodes. Without one, [Client.GetStale] and its relatives still return what one node has.
//
// # Errors
//
// Every call ends in one of three ways:
//
//   - Done: the error is nil.
//   - Refused: the error wraps an *[Error], and the call has changed nothing. Test for the common reasons with
//     [errors.Is]: [ErrHeld], [ErrLost], [ErrStale], [ErrWrongLease], [ErrNotFound] and [ErrMismatch].
//   - No answer: the error is an *[OutcomeError]. It matches [ErrUnavailable] if nothing was changed,
//     and [ErrUnknown] if the change may have been applied.
//
// A lease has ended once it is released or lost. The client sends no write under such a lease.
// It returns a *[LostError], which matches ErrLost, or [ErrReleased].
// If the lease is lost while a write is in flight, the error is an OutcomeError that also matches ErrLost.
//
// # Retries
//
// If a node can't be reached, has no leader, or doesn't answer in time ([WithAttemptTimeout]), the client
// retries the call at another node. It gives up when the context ends, or after 10 seconds if no node accepts
// a connection ([WithConnectTimeout]). If the context has no deadline, it gives up after 30 seconds
// ([WithPatience]), not counting a Wait. A Wait of [Forever], a watch and an Election outlast any outage.
//
// Retries are safe. All attempts of a change carry the same idempotency key, a unique string by which the cluster
// recognizes a repeat, so the change is applied only once. To find out what became of a change after
// ErrUnknown, repeat the call within a minute, with the Key of the OutcomeError ([WithIdempotencyKey]).
//
// A slow cluster is still usable. When an attempt is overdue, the client keeps it open beside the next one,
// or gives the next one more time. By default, a call succeeds if each answer takes less than 8 seconds.
//
// # Connections
//
// The client keeps using a node that answers, and for a while avoids one that did not. Requests carry your
// credentials, so it sends them only to the endpoints given to [New], and to the members of their cluster.
// It looks up DNS names in the background and keeps the last good addresses, so no renewal waits for DNS.
//
// A busy client sends its short calls to the leader over one multiplexed connection, which is faster.
// It uses ordinary HTTP requests if a proxy does not allow that, and with [WithTransport] or [WithTransportWrapper].
//
// Each waiting acquire and each watch has a connection of its own. They leave the last eighth of the process's
// file descriptors, up to 64, to renewals, releases and other calls. A waiter that gets no descriptor keeps trying
// for as long as its wait lasts, and has no place in the queue meanwhile.
//
// # Logs and metrics
//
// The client logs a lost lease as a warning, to [log/slog.Default] unless you pass [WithLogger]. It also warns if a
// wait reaches no node, and if work waits for a lease that it holds itself. For metrics, see [Hooks].
//
// # Credentials
//
// You can replace the files of [WithBearerTokenFile] and [WithTLSFiles] while the client runs. A client in use
// reads them once a second, and after a 401 or a failed connection. If a file is missing, empty or cut
// off, or a certificate doesn't match its key, the client keeps the last good content, and logs a warning.
// After the TLS files have changed, all requests and watches move to new connections. After the bearer token
// has changed, waiting acquires use the new one, and keep their place.
//
// While the nodes refuse the file's token, the client also tries the last one that they accepted. If
// they refuse both, it retries renewals until the lease ends, and other calls for 30 seconds from the
// first 401 ([WithPatience]). A token that was wrong from the start fails at once.
//
// # Time
//
// The clocks of client and cluster are never compared. The client counts a TTL from when it sent the
// request. It uses both the monotonic clock, which may stand still while a laptop sleeps, and the wall clock,
// which can be set back, and goes by the one that reaches the deadline first. It reports the lease as lost a tenth
// of the TTL before that, so that your work can stop in time. That tenth is called the margin ([WithMargin]).
// If the machine sleeps but the lease outlasts the sleep, the client renews within a second of waking.
//
// A virtual machine that is paused may stop both clocks. Then the client learns of the loss only at its next
// renewal, and until then only the fencing token protects your data.
//
// The part of the client that renews leases is called the keeper. It renews a lease after a third of its TTL.
// If it has no answer after a sixth of the TTL, or after the attempt timeout if that is shorter, it also asks
// another node. So with three nodes, a lease survives two that hang. A late answer still counts, so a lease also
// survives renewals that each take half the TTL, up to 30 seconds.
//
// # Closing
//
// [Client.Close] stops renewing, and reports all leases as lost. It releases none of them, because
// only your program knows whether its work has stopped.
package client
