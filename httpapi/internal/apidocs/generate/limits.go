package main

import (
	"fmt"
	"strings"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/internal/terraform"
	"fencepost/httpapi/internal/trunk"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/markdown"
)

// This file writes the page of limits. It takes each number from the constant or default setting that enforces it, and
// the first cell of its row says what the number means. The show functions at the end format the numbers.

// limitsReference makes docs/reference/limits.md.
func limitsReference(src *source) (string, error) {
	server, err := src.serverLimits() // unexported constants of package httpapi, read from its source
	if err != nil {
		return "", err
	}
	// New takes the page's title, and where the page says that it is generated from.
	p := markdown.New("Limits", "httpapi/internal/apidocs/generate/limits.go")
	listRequestLimits(p, service.DefaultLimits())
	listQuotas(p, service.DefaultLimits(), cluster.DefaultConfig())
	listNodeLimits(p, server, cluster.DefaultConfig())
	if err := listClientLimits(p); err != nil {
		return "", err
	}
	return p.String(), nil
}

func listRequestLimits(p *markdown.Page, l service.Limits) {
	p.Text("## Requests\n\nThese are fixed. A request beyond them gets [`invalid_request` or `too_large`](http-api.md#error-codes). " +
		"A refusal repeats only the beginning of overlong input, and marks the cut.")
	p.Table("what", "limit", "note")
	p.Row("longest TTL", showMS(l.MaxTTLMS), "renew to hold a lease for longer")
	p.Row("shortest TTL", showMS(l.MinTTLMS), "the default is "+showMS(l.DefaultTTLMS))
	p.Row("wait of one request", showMS(l.MaxWaitMS), "to [wait longer](../guide/http.md#wait-for-a-lease), retry with the same Idempotency-Key before the wait ends")
	p.Row("grace period", showMS(l.MaxGraceMS), "")
	p.Row("slots of a lease", showCount(fsm.MaxSlots), "a change takes time in proportion to the holders")
	p.Row("name of a lease or key", showBytes(l.NameBytes), "see the [rules for names](http-api.md#conventions)")
	p.Row("holder label", showBytes(l.HolderBytes), "")
	p.Row("metadata of a holder", showBytes(l.MetadataBytes), "names and values together")
	p.Row("value", showBytes(l.ValueBytes), "")
	p.Row("stored Content-Type", showBytes(service.MaxContentType), "")
	p.Row("Idempotency-Key", showBytes(wire.MaxIdempotencyKey), "visible ASCII")
	p.Row("JSON body", showBytes(l.DocumentBytes), showBytes(l.BatchBytes)+" for a transaction or a batch of renewals")
	p.Row("nesting of JSON", showCount(document.MaxDepth)+" levels", "of objects and arrays")
	p.Row("operations in a transaction", showCount(l.TxnOps), "")
	p.Row("renewals in a batch", showCount(l.BatchRenewals), "")
	p.Row("keys in one step of a deletion by prefix", showCount(fsm.MaxDeletionLimit), "clients take as many steps as they need")
	p.Row("items in a page", showCount(l.PageItems), "the default is "+showCount(l.DefaultItems)+"; a page ends early at "+showBytes(l.PageBytes)+" of values, or of holders and their metadata")
	p.Row("name of a Terraform state", showBytes(l.StateNameBytes()-len("tf/")), "without `tf/`; its keys can have up to "+showBytes(l.StoredKeyBytes())+", and so can `after` in a list or a deletion by prefix")
	p.Row("Terraform state", showBytes(terraform.StateBytes), "as uploaded, which fits an encrypted state of 32 MiB; without a Content-Length, a larger one is buffered up to the limit before it is refused")
	p.Row("Terraform lock", showBytes(l.MetadataBytes), "the whole body of a LOCK or UNLOCK")
	// StateRuns also counts the newest state.
	p.Row("earlier Terraform states of a name", showCount(terraform.StateRuns-1), "and "+showBytes(terraform.EarlierBytes)+" together, compressed; the oldest are dropped")
	p.Row("a mirror", showCount(l.MirrorItems)+" keys and holders", "with "+showBytes(l.MirrorBytes)+" of names, values, content types, labels and metadata")
	p.Row("token, version or index", showCount(uint64(wire.MaxNumber)), "exact in every JSON parser")
}

func listQuotas(p *markdown.Page, l service.Limits, c cluster.Config) {
	p.Text("## Quotas\n\nSet these [server flags](commands.md#fencepost-server) alike on all nodes. A client is a principal, or without permissions an address. " +
		"A refused request changes nothing; the [runbook](../operations/runbook.md#a-limit-is-reached) says what to do.")
	p.Table("what", "default", "flag", "note")
	p.Row("leases, held or recently ended", showCount(c.MaxLeases), "`--max-leases`", "one principal gets half")
	p.Row("keys and values", showBytes(c.MaxDataBytes), "`--max-data-bytes`", "includes the records of deleted keys")
	p.Row("memory", "90 % of the cgroup's or the machine's", "`--memory-limit`", "see [sizing](../operations/sizing.md)")
	p.Row("remembered requests", showCount(c.MaxRequests), "`--max-requests`", "one principal gets half; "+showCount(c.ReservedRequests)+" more are reserved for requests that make room, and another 10,000 for an admin's deletions by prefix and unblocking")
	p.Row("waiters for one lease", showCount(c.MaxQueue), "`--max-queue`", "a read shows the first "+showCount(service.WaitersShown))
	p.Row("waiters in all", showCount(c.MaxWaiters), "`--max-waiters`", "")
	p.Row("watches and mirrors at a node", showCount(c.MaxWatchers), "`--max-watchers`", "")
	p.Row("one client's watches, mirrors and waits at a node", showCount(l.ClientOpen), "`--max-client-open`", "")
	p.Row("one client's requests a second", showCount(l.ClientRate), "`--max-client-rate`", "0 is unlimited; renewals and releases are refused last")

	p.Text("## Retention")
	p.Table("what", "kept")
	p.Row("an ended lease", showMS(fsm.KeepEndedMS))
	p.Row("the outcome under your own Idempotency-Key", showMS(fsm.KeepRequestMS))
	p.Row("the outcome under a key that a node made", "at least "+showTime(service.KeyUsable)+" after the 504 that returns it")
	p.Row("a disconnected waiter's place", showTime(c.WaiterGrace)+" (`--waiter-grace`)")
	p.Row("a lease's past holders, and its refused writes", "at least "+showCount(cluster.LeastHistoryKept)+" each for a week, and up to "+showCount(cluster.MostHistoryKept)+", within "+showBytes(int(c.MaxHistoryBytes))+" of disk (`--max-history-bytes`)")
	p.Row("events", "up to "+showCount(c.WatchHistory)+", and as many renewals (`--watch-history`)")
}

func listNodeLimits(p *markdown.Page, s serverLimits, c cluster.Config) {
	p.Text("## Admission control\n\nA node works on this many requests at once, and on fewer with a single core. Others wait for " +
		showTime(admission.WaitBound) + " to " + showTime(2*admission.WaitBound) + ", and then get `overloaded`. Waiting for a lease doesn't count.")
	p.Table("requests", "at once")
	p.Row("reads and writes of keys", showCount(admission.KeySlots))
	p.Row("renewals", showCount(admission.RenewSlots))
	p.Row("releases and cancels", showCount(admission.EndSlots))
	p.Row("lists, metrics, bodies from "+showBytes(admission.HeavyBytes), showCount(admission.HeavySlots))
	p.Row("queries of the history", showCount(admission.HistorySlots))
	p.Row("large batches of renewals", showCount(admission.BatchSlots))
	p.Row("others", showCount(admission.CommonSlots))
	p.Row("lines of all [streams](stream.md) that have been read, and have not begun", showCount(multiplex.MaxStarting))
	// The longest delay of a refusal is RefusalQueue, plus a random time of up to half of that.
	p.Text("A node sends " + showCount(admission.RefusalsPerSecond) + " refusals a second without delay, shared evenly among its clients. A client's further refusals wait for up to " +
		showTime(admission.RefusalQueue*3/2) + ". That applies to unknown paths, and to every 4xx status but 404, 409 and 412.")

	p.Text("## Connections and buffers")
	p.Table("what", "limit")
	p.Row("request headers", showCount(s.maxHeaderLines)+" lines and "+showBytes(s.maxHeaderBytes)+", within "+showTime(s.readHeaderBound)+"; larger ones get 431, in plain text")
	p.Row("slowest request body", showBytes(s.minBytesPerSecond)+" a second, with no pause of "+showTime(s.bodyPause))
	p.Row("idle connection", showTime(s.idleBound))
	p.Row("a watcher or a mirror that reads nothing", showTime(s.watchWriteBound))
	p.Row("in-flight bytes of large requests, and of large responses", showBytes(admission.TransferBytes)+" each")
	p.Row("in-flight bytes of Terraform states", showBytes(admission.StateBytes)+", of which "+showBytes(admission.SmallStateBytes)+" only for small ones; more uploads wait for up to "+showTime(admission.StateWait))
	p.Row("slowest upload of a state, while others wait", showBytes(admission.StateProgress)+" in "+showTime(admission.StateStall))
	p.Row("a [stream](stream.md)'s request line, and result of a read", showBytes(wire.MaxStreamLine)+", "+showBytes(wire.MaxStreamRead))
	p.Row("operations in flight on one stream", showCount(multiplex.ConnUnits)+"; each "+showBytes(multiplex.UnitBytes)+" of a line counts as one more")
	p.Row("operations in flight on all streams of a node", showCount(multiplex.NodeUnits)+"; beyond that, each stream may still use its equal share of this number")
	p.Row("one client's streams at a node", "`--max-client-open`, beside its watches and waits")
	p.Row("a stream that reads nothing, or sends nothing", showTime(multiplex.WriteBound)+", "+showTime(multiplex.IdleBound))
	p.Row("a request on a [trunk](../internals/architecture.md#forwarding) between nodes", showBytes(trunk.MaxRequestBytes)+", or "+showBytes(trunk.MaxUrgentBytes)+" if it is urgent; a larger one is sent plainly")
	p.Row("an answer on a trunk", showBytes(trunk.MaxAnswerBytes)+"; a read whose result exceeds "+showBytes(trunk.MaxReadBytes)+" is repeated plainly")
	p.Row("requests in flight on one trunk", showCount(trunk.MaxUnits[trunk.Waits])+" waits, "+showCount(trunk.MaxUnits[trunk.Urgent])+" urgent or "+showCount(trunk.MaxUnits[trunk.Ordinary])+" ordinary ones; each "+showBytes(multiplex.UnitBytes)+" counts as one more. Further ones are sent plainly")
	p.Row("trunks that a node serves", showCount(trunk.MaxTrunks)+" of each kind; a follower that gets none sends plainly")
	p.Row("in-flight bytes in Raft", showBytes(c.MaxInFlightBytes))
	p.Row("concurrent uploads of backups", showCount(admission.Uploads))
}

// listClientLimits lists limits whose constants are unexported. It reads them by type-checking their packages.
func listClientLimits(p *markdown.Page) error {
	p.Text("## Clients")
	p.Table("what", "limit")
	module := strings.TrimSuffix(apiPackage, "httpapi")
	for _, limit := range []struct{ what, dir, constant string }{
		{"a result that a [Go adapter](go-adapters.md#open-results) reads ahead; a larger one keeps its transaction open", "internal/fencing", "readAheadBytes"},
		{"an auth token in a file", "client/internal/credentials", "maxTokenBytes"},
		{"a TLS file", "client/internal/credentials", "maxFileBytes"},
	} {
		pkg, _, err := checkTypes(module + limit.dir)
		if err != nil {
			return err
		}
		size, err := integerConstant(pkg, limit.constant)
		if err != nil {
			return err
		}
		p.Row(limit.what, showBytes(size))
	}
	return nil
}

// showCount formats n with commas between the thousands.
func showCount[T int | int64 | uint64](n T) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", showCount(n/1000), n%1000)
}

// showBytes formats n in the largest unit that divides it exactly.
func showBytes[T int | int64 | uint64](n T) string {
	units := []string{"bytes", "KiB", "MiB", "GiB"}
	for len(units) > 1 && n%1024 == 0 {
		n, units = n/1024, units[1:]
	}
	return showCount(n) + " " + units[0]
}

func showMS(ms uint64) string { return showTime(time.Duration(ms) * time.Millisecond) }

func showTime(d time.Duration) string {
	switch {
	case d%time.Hour == 0:
		return fmt.Sprintf("%d h", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d%time.Second == 0:
		return fmt.Sprintf("%d s", d/time.Second)
	}
	return fmt.Sprintf("%d ms", d.Milliseconds())
}
