package httpapi

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/internal/terraform"
	"fencepost/httpapi/wire"
)

// query holds the parsed query parameters of a request. Each route accepts only some of them: see operations.go.
type query struct {
	stale  bool       // consistency=stale: this node may answer alone, with data that may be old
	prefix string     // lists, watches and refused writes: only names that begin with this
	after  string     // lists: the page begins after this name
	limit  int        // the most items to return
	values bool       // lists of keys: include the values
	since  time.Time  // watches and history: the time to begin at; zero if not given
	watch  watchQuery // the parameters that only watches have: kind, from, renewals and follow
	force  bool       // remove a member, or restore a backup, in spite of a safety check
	above  uint64     // restore: all later tokens must be greater than this

	// A restore makes the fencing tokens jump above all earlier ones. confirmJump lets it go ahead even if that jump
	// is so large that more than half of all possible tokens are used up afterwards.
	confirmJump bool

	// Parameters of the Terraform backend. For each name, it keeps the last Terraform state of each recent run.
	ttlMS   uint64 // the TTL of the lock
	lockID  string // the parameter ID, which identifies the lock that the client holds
	back    int    // which state to read: 0 is the newest, 1 that of the run before, and so on
	all     bool   // delete all states
	earlier bool   // delete all states but the newest
}

// parse sets q's defaults, and then parses the raw query string into q. allowed lists the route's parameters, with a
// space before and after each. parse refuses any other parameter. Only "kind" may be given more than once.
func (q *query) parse(raw, allowed string, limits *service.Limits) error {
	q.limit = limits.DefaultItems
	q.ttlMS = document.Milliseconds(terraform.LockTTL)
	q.watch.follow = true
	if raw == "" {
		return nil
	}
	seen := make(map[string]bool, 4)
	for part := range strings.SplitSeq(raw, "&") {
		if part == "" {
			continue
		}
		rawName, rawValue, _ := strings.Cut(part, "=")
		name, err := url.QueryUnescape(rawName)
		if err != nil || !utf8.ValidString(name) {
			return problem.Invalid("query", "has a parameter whose name is not percent-encoded UTF-8")
		}
		if name == "" {
			return problem.Invalid("query", "has a parameter without a name")
		}
		if !strings.Contains(allowed, " "+name+" ") {
			names := strings.Join(strings.Fields(allowed), ", ")
			return problem.Invalid(name, "is not a parameter of this call, which takes "+cmp.Or(names, "none"))
		}
		value, err := url.QueryUnescape(rawValue)
		if err != nil || !utf8.ValidString(value) {
			return problem.Invalid(name, "must be percent-encoded UTF-8")
		}
		if seen[name] && name != "kind" {
			return problem.Invalid(name, "must be given once")
		}
		seen[name] = true
		if err := q.set(name, value, limits); err != nil {
			return err
		}
	}
	return nil
}

// set validates the value of one parameter, and stores it in q.
func (q *query) set(name, value string, limits *service.Limits) error {
	const mustBeIndex = "must be a whole number from 0 to 2^53-1"
	// must returns nil if ok is true, and otherwise a refusal of this parameter.
	must := func(ok bool, detail string) error {
		if ok {
			return nil
		}
		return problem.Invalid(name, detail)
	}
	n, isNumber := document.WholeNumber(value)
	switch name {
	case "consistency":
		q.stale = value == "stale"
		return must(q.stale || value == "linearizable", `must be "stale" or "linearizable"`)
	case "prefix":
		q.prefix = value
		return service.CheckLength(name, value, limits.NameBytes)
	case "after":
		q.after = value
		return service.CheckLength(name, value, limits.StoredKeyBytes())
	case "limit":
		q.limit = int(n)
		return must(isNumber && n >= 1 && n <= uint64(limits.PageItems), "must be a whole number from 1 to "+strconv.Itoa(limits.PageItems))
	case "above":
		q.above = n
		return must(isNumber, mustBeIndex)
	case "from":
		q.watch.from = max(n, 1) // the log index at which to begin; the first is 1, and 0 would mean "not given"
		return must(isNumber, mustBeIndex)
	case "since":
		var err error
		q.since, err = wire.ParseSince(value, time.Now().UTC())
		// Raise the time to at least 1970, because the zero time would mean "not given".
		q.since = time.UnixMilli(max(q.since.UnixMilli(), 0))
		return must(err == nil, "must be a duration such as 12h, or a time such as 2026-12-24T22:00:00Z")
	case "kind": // a comma-separated list of the categories of events to watch
		for part := range strings.SplitSeq(strings.ReplaceAll(value, ", ", ","), ",") {
			kinds := parseKind(part)
			q.watch.kinds |= kinds
			if kinds == 0 {
				return problem.Invalid(name, `must be "lease", "kv" or "refused"`)
			}
		}
		return nil
	case "ttl":
		ttl, err := wire.ParseDuration(value)
		q.ttlMS = document.Milliseconds(ttl)
		return must(err == nil && q.ttlMS >= limits.MinTTLMS && q.ttlMS <= limits.MaxTTLMS, "must be a duration up to 24h, such as 90m")
	case "ID":
		q.lockID = value
		return nil
	case "back":
		q.back = int(n)
		// StateRuns is how many states are kept for a name.
		return must(isNumber && n < terraform.StateRuns, "must be a whole number from 0 to "+strconv.Itoa(terraform.StateRuns-1))
	}
	// All remaining parameters are booleans.
	flags := map[string]*bool{"all": &q.all, "earlier": &q.earlier, "force": &q.force, "values": &q.values, wire.FieldConfirmJump: &q.confirmJump, "renewals": &q.watch.renewals, "follow": &q.watch.follow}
	if flag := flags[name]; flag != nil {
		*flag = value == "true"
		return must(*flag || value == "false", `must be "true" or "false"`)
	}
	return must(false, "is not a parameter of this call")
}

// list returns the service's request for a page of leases or keys.
func (q *query) list(a service.Attempt) service.List {
	return service.List{Attempt: a, Prefix: q.prefix, After: q.after, Limit: q.limit, Stale: q.stale}
}
