// Package client keeps leases of a fencepost cluster, and writes to its guarded
// keys. It needs the standard library only.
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
// [Client.Acquire] acquires a [Lease], and the client renews it in the background until you
// release it, or close the client. [Client.Do] acquires a lease, calls a function, and releases
// the lease when the function has returned. Without the option [Wait], both return [ErrHeld] at
// once if somebody else holds the lease. Other options are [TTL], [Slots] and [Take] for leases
// that several can hold, [Grace], [Holder] and [Metadata]. If you want to renew leases yourself,
// use [Client.Grant], [Client.Renew] and [Client.Release].
//
// Work under [Lease.Context]: it is cancelled when the lease is lost, before anybody else can get
// it. [Lease.Lost] and [Lease.Err] tell it, too. A lost lease never comes back. If you acquire it
// again, that is a new lease with a greater token.
//
// Choose the TTL by how long others may wait if a holder dies. It is also how long a holder keeps
// its lease while no node answers. Ten seconds are enough for a failover.
//
// # Writes
//
// No lease can keep a process from writing after it has lost the lease: the process may be paused
// between its last check and the write. So the storage must check the token ([Lease.Token]) and
// refuse older ones. fencepost's own keys do. A write under [Lease.Guard] carries the token. It
// is refused as soon as somebody else has acquired the lease (P4), or, with [Held], as soon as
// this lease has ended. For other databases, see the package guard.
//
// A key belongs to the lease that created it. Writes under another lease get [ErrWrongLease]
// (P16). [Write].Open creates a key that every lease can change, and [Client.Move] and
// [Client.Open] give a key to another lease, or to all.
//
// # Outcomes
//
// Every call ends in one of three ways (P10):
//
//   - Done: the error is nil.
//   - Refused: the error is an *[Error], and nothing was changed. [ErrHeld], [ErrLost],
//     [ErrStale], [ErrWrongLease], [ErrNotIssued], [ErrNotFound] and [ErrMismatch] are the
//     refusals that programs usually care about.
//   - No answer: the error is an *[OutcomeError]. It is [ErrUnavailable] if nothing was changed,
//     or [ErrUnknown] if the change may have happened.
//
// If a lease has ended, the error is a *[LostError], which is ErrLost, or [ErrReleased]. The
// client sends no write under such a lease. If the lease ended while a write was under way, the
// error is an OutcomeError that is also ErrLost.
//
// # Retries
//
// A call is retried on another node if a node can't be reached, has no leader, or doesn't answer.
// It ends with its context, or with its lease. Without a deadline, it gives up after 30 seconds
// ([WithPatience]) beyond its Wait; if no node can be reached at all, after 10
// ([WithConnectTimeout]). A Wait of [Forever], a watch and an [Election] outlast any outage.
//
// All attempts of a change carry the same Idempotency-Key, so it is applied only once (P11). To
// find out what became of a change after ErrUnknown, repeat the call with the key of the
// OutcomeError ([WithIdempotencyKey]), within a minute. After an Acquire without an answer,
// the client releases in the background what it may have got.
//
// An attempt that has no answer in time stays open beside the next one, and the first answer
// counts. Only an acquire's is closed; its next attempt gets twice as long. Either way, a call succeeds
// if each answer takes less than 8 seconds. [Client.Renew] is the exception.
//
// The client keeps using a node that answers. It avoids one that has not answered in time
// ([WithAttemptTimeout]) for a while. It sends requests only to the endpoints given to [New] and
// to the members that the cluster has named, since requests carry the bearer token.
// It looks names up in the background and keeps the last good addresses, so no renewal waits for DNS.
//
// # Credentials
//
// The files of [WithBearerTokenFile] and [WithTLSFiles] can be replaced while the client runs. A client
// in use reads them once a second, and after a 401 or a failed connection. If one is missing, empty or cut
// off, or a certificate doesn't match its key, the last good content stays in use, and [WithLogger] warns.
// After the TLS files have changed, all requests and watches use new connections. After the token
// has changed, waits are repeated with the new one, and keep their place.
//
// While the nodes refuse the file's token, the client also tries the last one that they accepted. If
// they refuse both, renewals go on until the lease ends. Other calls, waits and watches are retried
// for 30 seconds from the first 401 ([WithPatience]). A token that was wrong from the start fails at once.
//
// # Streams
//
// A busy client sends its short calls to the leader on one connection, a stream. Renewals, waits,
// watches, large values and retries stay plain requests. So does everything if the upgrade is
// refused, or with [WithTransport].
//
// # Time
//
// The clocks of client and cluster are never compared. The TTL counts from when the client sent
// the request (P7), on both the monotonic clock, which may stand still while a laptop sleeps, and
// the wall clock, which can be set back. The lease ends when the first of them says so. The
// client gives it up a tenth of the TTL earlier ([WithMargin]), so that the work can stop in
// time.
//
// The client renews a lease after a third of its TTL, together with others that are nearly due.
// If an attempt has no answer after a sixth of the TTL, or after [WithAttemptTimeout] if that is
// shorter, the next one goes to another node. So with three nodes, a lease survives two nodes that
// hang. The slow attempt stays open, and its answer counts. So a lease also survives a cluster that
// takes half the TTL, and at most 30 seconds, for each renewal.
//
// # Elections and events
//
// An [Election] uses a lease to choose a leader. [Client.Watch] streams events without missing or
// repeating one, or ends with [ErrCompacted] (P13).
//
// # Closing
//
// [Client.Close] stops renewing, and all leases count as lost. It releases none of them, because
// only the program knows whether its work has stopped.
//
// # Files
//
//	client.go          a client and its options
//	acquire.go         acquire, do; acquireoptions.go what is asked for
//	acquireall.go      several leases together
//	lease.go           a lease, as its holder sees it
//	keep.go            the keeper: deadlines; renewals.go renews
//	hooks.go           functions of the program that are called
//	instant.go         the two clocks
//	election.go        choosing a leader
//	once.go            once per period; onceperiod.go periods; oncerecord.go the record
//	members.go         changes of the cluster
//	leases.go, keys.go the other calls; watch.go, stream.go server-sent events
//	documents.go       what calls take and return
//	call.go            a call: attempts, keys, outcomes; errors.go how it ends
//	hedge.go           slow attempts of a call
//	requestkey.go      Idempotency-Keys and their lanes
//	streamcall.go      when a call goes on a stream; shortcall.go which calls can
//	pipeline.go        a stream's connection; pipelinejson.go its lines
//	endpoints.go       which node is asked; discover.go, probe.go finding others
//	addresses.go       an endpoint for each address; resolver.go DNS
//	transport.go       connections and proxies; baseurl.go endpoints as typed
//	credentials.go     files that are reread: tokenfile.go, tlsfiles.go
//	queue.go           long waits, in overlapping attempts
//	leasewrites.go     writes that end with their lease
//	snapshot.go        backups
package client
