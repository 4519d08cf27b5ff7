package httpapi

import (
	"net/http"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/past"
	"fencepost/httpapi/wire"
)

// operation is a call of the API: where it is, and what answers it. Package apidocs has what
// openapi.json says of it.
type operation struct {
	method string
	path   string // may have a {name} or {key}, and behind it the verb of a POST
	query  string // names of its parameters, with a space around each
	need   permission
	class  admission.Class
	body   func(*exchange) error // receives it; nil only for a GET
	run    func(*exchange) error
	stream string // its name on a stream; "": it is not offered there

	changesLeader bool // it may change the leader, so a forwarding node must not abort it when that happens
	streamsBody   bool // its body is not read in advance, but consumed or forwarded as it arrives
	uploadsState  bool // its body is a Terraform state
}

// Parameters of more than one call.
const (
	readQuery = " consistency "
	listQuery = " prefix limit after consistency "
	// Terraform sends the parameters of its configuration with each call.
	terraformQuery = " ttl ID "
)

// handlers decode a request, call an operation, and encode its result.
type handlers struct {
	leases     leases
	keys       keys
	states     states
	members    members
	watches    watches
	histories  histories
	backups    backups
	health     health
	pages      pages
	openStream func(*exchange) error
}

// operations is every call of the API.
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
		{method: http.MethodGet, path: past.HistoryPath + "{name}", query: " since limit consistency ", need: lookingBack, class: admission.History, run: h.histories.get},
		{method: http.MethodGet, path: past.RefusalsPath, query: " prefix since limit consistency ", need: lookingBack, class: admission.History, run: h.histories.refusals},
		{method: http.MethodGet, path: wire.StreamPath, need: each, class: admission.Common, run: h.openStream},
		{method: http.MethodGet, path: "/v1/cluster", query: readQuery, need: known, class: admission.Common, run: h.members.status},
		{method: http.MethodPost, path: "/v1/cluster/members", need: nodes, class: admission.Unqueued, body: jsonBody, run: h.members.join},
		{method: http.MethodDelete, path: "/v1/cluster/members/{name}", query: " force ", need: admin, class: admission.Unqueued, body: noBody, changesLeader: true, run: h.members.remove},
		{method: http.MethodPost, path: "/v1/cluster/transfer", need: admin, class: admission.Unqueued, body: jsonBody, changesLeader: true, run: h.members.transfer},
		{method: http.MethodGet, path: "/v1/cluster/formation", need: nodes, class: admission.Unqueued, run: h.members.formation},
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
