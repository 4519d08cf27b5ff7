package httpapi

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestDeletePrefixRefusesWhatCouldDeleteTooMuch(t *testing.T) {
	a := newAPI(t)
	a.do("PUT", "/v1/kv/a", "v", "Fencing-Token", fmt.Sprint(a.acquireToken("l"))).is(200, "")
	for body, field := range map[string]string{
		`{}`:                             "prefix",
		`{"prefix":""}`:                  "prefix",
		`{"prefix":null}`:                "prefix",
		`{"prefix":"a\n"}`:               "prefix",
		`{"prefix":"a","dryrun":true}`:   "dryrun",
		`{"prefix":"a","dry_run":null}`:  "dry_run",
		`{"prefix":"a","dry_run":"yes"}`: "dry_run",
		`{"prefix":"a","as_of":0}`:       "as_of",
		`{"prefix":"a","as_of":null}`:    "as_of",
		`{"prefix":"a","as_of":1000}`:    "as_of",
	} {
		if got := a.do("POST", "/v1/delete-prefix", body).is(400, "invalid_request"); got.body["field"] != field {
			t.Errorf("%s: got %s, want a refusal of %s", body, got.raw, field)
		}
	}
	a.do("POST", "/v1/delete-prefix?dry_run=true", `{"prefix":"a"}`).is(400, "invalid_request")
	for _, literal := range []string{"*", "a*", ".", "%", "/", "A"} {
		a.do("POST", "/v1/delete-prefix", `{"prefix":"`+literal+`"}`).is(200, "")
	}
	a.do("GET", "/v1/kv/a", "").is(200, "")
}

func TestARefusalThatSparesATerraformStateIsAudited(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log}))

	a.deletePrefix(`{"prefix":"tf/net/","as_of":1000}`, "Authorization", bearer("ops")).is(400, "invalid_request")

	if want := "deleting by prefix failed"; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &log)
	}
}

func TestDeletePrefixIsAuditedAndAppliedOnce(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log}))
	token := a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"h"}`, "Authorization", bearer("worker")).is(200, "").body["token"]
	put := func() {
		a.do("PUT", "/v1/kv/jobs/k", "12345", "Authorization", bearer("worker"), "Fencing-Token", fmt.Sprint(token)).is(200, "")
	}
	ops := []string{"Authorization", bearer("ops"), "Idempotency-Key", "once"}
	put()

	index := a.node.Status().Index
	dry := a.do("POST", "/v1/delete-prefix", `{"prefix":"jobs/","dry_run":true}`, ops...).is(200, "")
	if !strings.Contains(string(dry.raw), `"bytes":5,"lease":"jobs/a"`) || a.node.Status().Index != index || strings.Contains(log.String(), "deleted by prefix") {
		t.Errorf("the dry run answered %s, moved the index from %d to %d, and logged %s", dry.raw, index, a.node.Status().Index, &log)
	}

	first := a.do("POST", "/v1/delete-prefix", `{"prefix":"jobs/"}`, ops...).is(200, "")
	a.do("GET", "/v1/kv/jobs/k", "", "Authorization", bearer("worker")).is(404, "not_found")
	if want := `audit: deleted by prefix: principal=ops from=192.0.2.1:1234 method=POST path=/v1/delete-prefix prefix=jobs/ after="" keys=1 bytes=5`; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &log)
	}

	put()
	if again := a.do("POST", "/v1/delete-prefix", `{"prefix":"jobs/"}`, ops...).is(200, ""); !bytes.Equal(again.raw, first.raw) {
		t.Errorf("a retry got %s, want %s", again.raw, first.raw)
	}
	a.do("POST", "/v1/delete-prefix", `{"prefix":"jobs"}`, ops...).is(422, "key_reused")
	a.do("GET", "/v1/kv/jobs/k", "", "Authorization", bearer("worker")).is(200, "")
}

func TestOnlyAReportOfThisClustersBackupCounts(t *testing.T) {
	a := newAPI(t)
	a.acquireToken("l")
	report := func(clusterID string, index uint64) *answer {
		return a.do("POST", "/v1/snapshot/saved", fmt.Sprintf(`{"cluster_id":%q,"index":%d}`, clusterID, index))
	}
	never := func() bool {
		return strings.Contains(string(a.do("GET", "/metrics", "").raw), "\nfencepost_last_backup_timestamp_seconds 0\n")
	}
	id, index := a.node.state.ClusterID(), a.node.state.Index()
	a.do("GET", "/v1/snapshot", "").is(200, "")
	report("another", index).is(400, "invalid_request")
	report(id, index+1).is(400, "invalid_request")
	report(id, 0).is(400, "invalid_request")
	if !never() {
		t.Error("a download, or a refused report, counts as a backup")
	}
	if report(id, index).is(200, ""); never() {
		t.Error("the report does not count")
	}
}
