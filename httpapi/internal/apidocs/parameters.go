package apidocs

// The JSON schemas that several parameters and headers share. 9007199254740991 is 2^53-1, up to which every JSON parser
// reads integers exactly.
const (
	anyText   = `{"type":"string"}`
	anyNumber = `{"type":"integer","format":"int64","minimum":0,"maximum":9007199254740991}`
	aToken    = `{"type":"integer","format":"int64","minimum":1,"maximum":9007199254740991}`
	aName     = `{"type":"string","minLength":1,"maxLength":512}`
	aFlag     = `{"type":"boolean","default":false}`
)

// A Parameter is a part of a request's path, query or headers.
type Parameter struct {
	Name string
	In   string // "path", "query" or "header"
	// Users says which calls take a header, as space-separated pairs of a method and a path prefix, such as
	// "PUT /v1/kv/ GET /v1/watch". It is empty for path and query parameters: a call's path, and its row in
	// httpapi/operations.go, name those.
	Users       string
	Schema      string // in JSON
	Description string
}

// Parameters describes the parameters of all calls.
func Parameters() []Parameter {
	return []Parameter{
		{"name", "path", "", aName, "The name of the lease, the node or the state."},
		{"key", "path", "", aName, ""},
		{"file", "path", "", aName, ""},
		{"traffic", "path", "", `{"type":"string","enum":["ordinary","urgent","waits"]}`, "The kind of requests that the connection is for."},
		{"consistency", "query", "", `{"type":"string","enum":["linearizable","stale"],"default":"linearizable"}`, "stale: answered by the node asked. Fencepost-Lag-Ms then says how old it may be."},
		{"prefix", "query", "", `{"type":"string","maxLength":512}`, "Only leases and keys whose name begins so."},
		{"after", "query", "", `{"type":"string","maxLength":514}`, "Only names after this one."},
		{"limit", "query", "", `{"type":"integer","minimum":1,"maximum":1000,"default":100}`, "At most so many."},
		{"values", "query", "", aFlag, "With the values. A page then ends early when they get large."},
		{"ttl", "query", "", `{"type":"string","default":"1h"}`, "The TTL of a lock, such as 90m or 1d. Each upload of the state starts it anew."},
		{"ID", "query", "", anyText, "The ID of the lock. Terraform adds it by itself."},
		{"back", "query", "", `{"type":"integer","minimum":0,"maximum":9,"default":0}`, "1: the state that the newest one has replaced, and so on."},
		{"all", "query", "", aFlag, "All states: the newest and the earlier ones."},
		{"earlier", "query", "", aFlag, "Only the earlier states: the newest stays."},
		{"kind", "query", "", `{"type":"array","items":{"type":"string","enum":["lease","kv","refused"]}}`, "Only these events; repeated or separated by commas. A mirror takes lease and kv."},
		{"from", "query", "", anyNumber, "First index wanted; one that has not been reached is waited for, unless it is over a million ahead. Without it and without Last-Event-ID: from now on."},
		{"since", "query", "", anyText, "Only what happened since then: a duration before now, such as 12h, or a time in RFC 3339. For a watch, from and Last-Event-ID go first."},
		{"renewals", "query", "", aFlag, "With renewals, which are many."},
		{"follow", "query", "", `{"type":"boolean","default":true}`, "false: the stream ends once you have had everything that was acknowledged before the request. A node that cannot catch up with the leader in 3 s answers 503."},
		{"force", "query", "", aFlag, "Lets the call do what it would otherwise refuse: restore another cluster's backup, or remove a member although the cluster then loses its majority."},
		{"above", "query", "", `{"type":"integer","format":"int64","minimum":0,"maximum":8444249301319679}`, "After the restore, every new token is greater than this number. The parameter is required if the index of the backup or of the cluster is more than a day ahead of the leader's clock."},
		{"confirm_jump", "query", "", aFlag, "Allows a restore that uses up more than half of all possible tokens, because the parameter above is large, or the leader's clock is far ahead. Without this parameter, such a restore is refused, and changes nothing."},
		{"Fencing-Token", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", aToken, "Token of the writer's lease. Without it: 428."},
		{"Fencing-Guard", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", `{"type":"string","enum":["latest","held"],"default":"latest"}`, "latest: the token must be on record. held: its lease must be live too."},
		{"Fencing-Lease", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", aName, "The token must be this lease's. The name as it is, not percent-encoded."},
		{"Fencing-Open", "header", "PUT /v1/kv/", aFlag, "If this write creates the key, it belongs to no lease: any lease can change it, and the newest token wins."},
		{"If-Match", "header", "GET /v1/kv/ PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", anyText, "The key must have this version, in double quotes; *: any value. A read can list several. A write ignores W/ before the version."},
		{"If-None-Match", "header", "GET /v1/kv/ PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", `{"type":"string","anyOf":[{"enum":["*"]},{"type":"string"}]}`, "*: the key must have no value. A read can list versions instead, also weak ones, and gets 304 if the key has one of them."},
		{"Fencepost-Can-Wait", "header", "POST /v1/renew POST /v1/leases/{name}/renew", anyText, "true: the renewal may wait some tens of milliseconds to share its log entry, which is much cheaper. Other values are ignored."},
		{"Last-Event-ID", "header", "GET /v1/watch", anyNumber, "Resumes after this index, whatever from says."},
		{"Idempotency-Key", "header", "POST /v1/ PUT /v1/ DELETE /v1/ DELETE /tf/", `{"type":"string","minLength":1,"maxLength":128,"pattern":"^[!-~]+$"}`,
			"If you repeat a request with the same key within ten minutes, it is applied once, and you get the first outcome. If you sent no key, a 504 returns a generated one. " +
				"Such a key contains .fencepost-until- and the time at which it expires: do not use this form for keys of your own."},
		{"Fencepost-Route", "header", "POST /v1/ PUT /v1/ DELETE /v1/ GET /v1/leases GET /v1/kv GET /v1/cluster", `{"type":"string","enum":["local"]}`, "local: a follower redirects to the leader instead of forwarding."},
	}
}

// A Header is a header of answers.
type Header struct {
	Name        string
	Statuses    string // the statuses of the answers that have the header, separated by spaces; "" means all
	Schema      string // in JSON
	Description string
}

// Headers describes the headers of answers.
func Headers() []Header {
	return []Header{
		{"Fencepost-Node", "", anyText, "Name of the node that answered."},
		{"Fencepost-Leader", "", anyText, "URL of the leader, if known."},
		{"Fencepost-Index", "", anyNumber, "Index that the answer reflects."},
		{"Fencepost-Cluster", "", anyText, "Id of the cluster, if known."},
		{"Fencepost-Lag-Ms", "200 404", anyNumber, "For a stale read, the time since the node last had all that the leader had committed. It is 1000000000000 until the node has caught up once after its start."},
		{"Fencepost-Members", "200", anyText, "A digest of the members' addresses. Only for a renewal, and for GET /v1/cluster with Prefer: return=minimal."},
		{"X-Request-Id", "", anyText, "The client's, if it had up to 64 safe characters, else made."},
		{"Fencepost-Clock-Ms", "101", anyNumber, "The cluster clock."},
		{"Location", "307", anyText, "The same path and query at the leader."},
		{"Retry-After", "429 503", anyNumber, "In seconds. Absent under /tf/, so that Terraform uses its own backoff."},
		{"Idempotency-Key", "504", anyText, "Key to repeat the request with: the client's, or one that the server made, which can be used for at least 30 s more. Absent for renewals and joins, which may be repeated freely."},
	}
}
