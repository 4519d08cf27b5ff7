package httpapi

import (
	"net/http"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/past"
	"fencepost/httpapi/internal/trunk"
	"fencepost/httpapi/wire"
)

// An operation is one method and path of the API, with all that is needed to admit and answer its requests. Package
// apidocs has its description for openapi.json.
type operation struct {
	method string
	path   string                // may contain a {name} or {key}, which in a POST may be followed by a verb
	query  string                // the names of the allowed query parameters, with a space before and after each
	need   permission            // checks the caller's permission: see authenticate.go
	class  admission.Class       // which admission slots its requests compete for
	body   func(*exchange) error // reads the request's body: see body.go. Only a GET may leave it nil
	run    func(*exchange) error // the handler
	stream string                // the operation's name on a stream; empty if streams don't offer it

	changesLeader bool // it may change the leader, so a forwarding node must not abort it when that happens
	streamsBody   bool // its body is not read in advance, but consumed or forwarded as it arrives
	uploadsState  bool // its body is a Terraform state
}

// Query parameters that several operations share.
const (
	readQuery = " consistency "
	listQuery = " prefix limit after consistency "
	// Terraform sends the parameters in its configured address with every request, so all its operations accept them.
	terraformQuery = " ttl ID "
)

// handlers groups the HTTP handlers by topic. A handler decodes a request, calls the service, and encodes the result.
type handlers struct {
	leases     leases
	keys       keys
	states     states // Terraform states
	members    members
	watches    watches
	histories  histories
	backups    backups
	health     health
	pages      pages // the built-in web page
	openStream func(*exchange) error
	openTrunk  func(*exchange) error
}

// operations returns the table of all operations of the API. The generator in internal/apidocs reads its source.
//
// The values of need say who may call an operation:
//
//	may(action)  a principal that is allowed this action on the name or prefix
//	releasing    an admin, or a principal that may acquire the lease
//	lookingBack  a principal that may read or watch the name or prefix
//	mirroring    a principal that may both read and watch the prefix
//	each         any authenticated caller; each name in the body or on the stream is checked later
//	known        any authenticated caller
//	admin        an admin
//	backingUp    an admin, or a principal that may take backups
//	nodes        an admin, or another node
//	onlyNodes    another node
//	everybody    anyone, even without credentials
//
// The values of class select the admission slots:
//
//	Common    for ordinary requests
//	Keys      for reads and writes of keys
//	Heavy     for requests that cover many names or metrics
//	History   for queries of the history
//	Renewal   for single renewals, which have priority
//	Batch     for batches of renewals, which have priority
//	Ending    for releases and cancels, which have priority
//	Unqueued  none: the operation has limits of its own, or serves to monitor and manage the cluster
//	Probe     none, and no rate limit either: for health checks
//
// The values of body say what a request carries:
//
//	jsonBody, batchBody  JSON; batchBody allows more bytes
//	valueBody            fencing headers and a key's value
//	fenceOnly            fencing headers, and no body
//	noBody               nothing
//	stateBody, lockBody  a Terraform state, or the description of its lock
//	backupBody           a backup
//
// terraformPath is "/tf/". Its operations are Terraform's HTTP backend, which also has the methods LOCK and UNLOCK.
func operations(h handlers) []operation {
	return []operation{
		{method: http.MethodPost, path: "/v1/leases/{name}/acquire", need: may(access.Acquire), class: admission.Common, body: jsonBody, run: h.leases.acquire, stream: wire.StreamOpAcquire},
		{method: http.MethodPost, path: "/v1/leases/{name}/renew", need: may(access.Acquire), class: admission.Renewal, body: jsonBody, run: h.leases.renew},
		{method: http.MethodPost, path: "/v1/leases/{name}/release", need: releasing, class: admission.Ending, body: jsonBody, run: h.leases.release, stream: wire.StreamOpRelease},
		{method: http.MethodPost, path: "/v1/leases/{name}/cancel", need: releasing, class: admission.Ending, body: jsonBody, run: h.leases.cancel},
		{method: http.MethodGet, path: "/v1/leases/{name}", query: readQuery, need: may(access.Read), class: admission.Common, run: h.leases.get, stream: wire.StreamOpGetLease},
		{method: http.MethodGet, path: "/v1/leases", query: listQuery, need: may(access.Read), class: admission.Heavy, run: h.leases.list},
		{method: http.MethodPost, path: "/v1/renew", need: each, class: admission.Batch, body: batchBody, run: h.leases.renewMany},
		{method: http.MethodPost, path: "/v1/unblock", need: admin, class: admission.Unqueued, body: jsonBody, run: h.leases.unblock},
		{method: http.MethodGet, path: "/v1/kv/{key}", query: readQuery, need: may(access.Read), class: admission.Keys, run: h.keys.get, stream: wire.StreamOpGet},
		{method: http.MethodPut, path: "/v1/kv/{key}", need: may(access.Write), class: admission.Keys, body: valueBody, run: h.keys.put, stream: wire.StreamOpPut},
		{method: http.MethodDelete, path: "/v1/kv/{key}", need: may(access.Write), class: admission.Keys, body: fenceOnly, run: h.keys.remove, stream: wire.StreamOpDelete},
		{method: http.MethodPost, path: "/v1/kv/{key}/fence", need: may(access.Write), class: admission.Keys, body: fenceOnly, run: h.keys.raiseWatermark, stream: wire.StreamOpFence},
		{method: http.MethodGet, path: "/v1/kv", query: listQuery + "values ", need: may(access.Read), class: admission.Heavy, run: h.keys.list},
		{method: http.MethodPost, path: "/v1/txn", need: each, class: admission.Keys, body: batchBody, run: h.keys.txn, stream: wire.StreamOpTxn},
		{method: http.MethodPost, path: "/v1/delete-prefix", need: admin, class: admission.Heavy, body: jsonBody, run: h.keys.deletePrefix},
		{method: http.MethodGet, path: terraformPath + "{name}", query: terraformQuery + "back ", need: may(access.Read), class: admission.Common, run: h.states.get},
		{method: http.MethodPost, path: terraformPath + "{name}", query: terraformQuery, need: may(access.Write), class: admission.Unqueued, body: stateBody, uploadsState: true, run: h.states.put},
		{method: http.MethodDelete, path: terraformPath + "{name}", query: terraformQuery + "all earlier ", need: may(access.Write), class: admission.Common, body: noBody, run: h.states.remove},
		{method: methodLock, path: terraformPath + "{name}", query: terraformQuery, need: may(access.Acquire), class: admission.Common, body: lockBody, run: h.states.lock},
		{method: methodUnlock, path: terraformPath + "{name}", query: terraformQuery, need: releasing, class: admission.Common, body: lockBody, run: h.states.unlock},
		{method: http.MethodGet, path: "/v1/watch", query: " prefix kind from since renewals follow ", need: may(access.Watch), class: admission.Common, run: h.watches.watch},
		{method: http.MethodGet, path: "/v1/mirror", query: " prefix kind ", need: mirroring, class: admission.Common, run: h.watches.mirror},
		{method: http.MethodGet, path: past.HistoryPath + "{name}", query: " since limit consistency ", need: lookingBack, class: admission.History, run: h.histories.get},
		{method: http.MethodGet, path: past.RefusalsPath, query: " prefix since limit consistency ", need: lookingBack, class: admission.History, run: h.histories.refusals},
		{method: http.MethodGet, path: wire.StreamPath, need: each, class: admission.Common, run: h.openStream},
		{method: http.MethodGet, path: "/v1/cluster", query: readQuery, need: known, class: admission.Common, run: h.members.status},
		{method: http.MethodPost, path: "/v1/cluster/members", need: nodes, class: admission.Unqueued, body: jsonBody, run: h.members.join},
		{method: http.MethodDelete, path: "/v1/cluster/members/{name}", query: " force ", need: admin, class: admission.Unqueued, body: noBody, changesLeader: true, run: h.members.remove},
		{method: http.MethodPost, path: "/v1/cluster/transfer", need: admin, class: admission.Unqueued, body: jsonBody, changesLeader: true, run: h.members.transfer},
		{method: http.MethodGet, path: "/v1/cluster/formation", need: nodes, class: admission.Unqueued, run: h.members.formation},
		{method: http.MethodGet, path: trunk.Path + "{traffic}", need: onlyNodes, class: admission.Unqueued, run: h.openTrunk},
		{method: http.MethodGet, path: "/v1/snapshot", query: readQuery, need: backingUp, class: admission.Unqueued, run: h.backups.take},
		{method: http.MethodPost, path: "/v1/snapshot/restore", query: " force above confirm_jump ", need: admin, class: admission.Unqueued, body: backupBody, streamsBody: true, run: h.backups.restore},
		{method: http.MethodPost, path: "/v1/snapshot/saved", need: backingUp, class: admission.Common, body: jsonBody, run: h.backups.saved},
		{method: http.MethodGet, path: "/v1/whoami", need: known, class: admission.Unqueued, run: whoami},
		{method: http.MethodGet, path: "/livez", need: everybody, class: admission.Probe, run: h.health.live},
		{method: http.MethodGet, path: "/readyz", need: everybody, class: admission.Probe, run: h.health.ready},
		{method: http.MethodGet, path: "/metrics", need: known, class: admission.Heavy, run: h.health.scrape},
		{method: http.MethodGet, path: "/", need: everybody, class: admission.Unqueued, run: h.pages.home},
		{method: http.MethodGet, path: "/ui", need: everybody, class: admission.Unqueued, run: h.pages.home},
		{method: http.MethodGet, path: "/ui/", need: everybody, class: admission.Unqueued, run: h.pages.index},
		{method: http.MethodGet, path: "/ui/static/{file}", need: everybody, class: admission.Unqueued, run: h.pages.staticFile},
		{method: http.MethodGet, path: "/v1/openapi.json", need: everybody, class: admission.Unqueued, run: openAPI},
	}
}
