package httpapi

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// terraformHeaders returns the headers with which Terraform sends a lock, an unlock or a state.
func terraformHeaders(body string) []string {
	sum := md5.Sum([]byte(body))
	return []string{"Content-Type", "application/json", "Content-MD5", base64.StdEncoding.EncodeToString(sum[:])}
}

// requester is a node, or a follower in front of its leader.
type requester interface {
	do(method, target, body string, headers ...string) *answer
}

// saveRun locks, saves and unlocks the state at path.
func saveRun(r requester, path, id string, headers ...string) {
	r.do("LOCK", path, lock(id, "alice@a"), headers...).is(200, "")
	r.do("POST", path+"?ID="+id, from(id), headers...).is(200, "")
	r.do("UNLOCK", path, lock(id, "alice@a"), headers...).is(200, "")
}

func TestAWrongMethodSettingOfTerraformChangesNothing(t *testing.T) {
	const tofuForceUnlock = `{"ID":"B","Operation":"","Info":"","Who":"","Version":"","Created":"0001-01-01T00:00:00Z","Path":""}`
	lockBody := lock("B", "alice@a")
	for _, r := range []requester{newAPI(t), newPair(t)} {
		saveRun(r, "/tf/net", "A")
		saveRun(r, "/tf/net", "B")
		for _, c := range []struct {
			setting, method, query, body string
			status                       int
		}{
			{"unlock_method", "DELETE", "", "", 405}, // terraform force-unlock
			{"unlock_method", "DELETE", "?ttl=20m", "", 405},
			{"unlock_method", "DELETE", "?all=true", "", 405},
			{"unlock_method", "DELETE", "", tofuForceUnlock, 405},
			{"unlock_method", "DELETE", "", lockBody, 405},
			{"unlock_method", "PUT", "", "", 405},
			{"unlock_method", "GET", "", "", 405},
			{"unlock_method", "POST", "", "", 428},
			{"unlock_method", "POST", "", lockBody, 428},
			{"lock_method", "POST", "", lockBody, 428},
			{"lock_method", "POST", "/lock", lockBody, 428},
			{"lock_method", "PUT", "", lockBody, 405},
			{"lock_method", "GET", "", lockBody, 405},
			{"update_method", "PUT", "?ID=B", from("C"), 405},
			{"update_method", "PATCH", "?ID=B", from("C"), 405},
			{"update_method", "DELETE", "?ID=B", from("C"), 405},
			{"update_method", "GET", "?ID=B", from("C"), 405}, // Terraform would take 200 for "saved"
		} {
			got := r.do(c.method, "/tf/net"+c.query, c.body, terraformHeaders(c.body)...)
			if detail, _ := got.body["detail"].(string); got.status != c.status || !strings.Contains(detail, " "+c.setting) {
				t.Errorf("%s=%s with the body %q: got %d %s", c.setting, c.method, c.body, got.status, got.raw)
			}
			r.do("GET", "/tf/net", "").is(200, "").has("from", "B")
			r.do("GET", "/tf/net?back=1", "").is(200, "").has("from", "A")
		}
		// A script that unlocks by DELETE sends no checksum.
		r.do("DELETE", "/tf/net?all=true", lockBody).is(405, "method_not_allowed")
		// Many programs send this header with every request.
		r.do("DELETE", "/tf/net?all=true", "", "Content-Type", "application/json").is(200, "").has("deleted", true)
	}
}

// OpenTofu 1.9's force-unlock with unlock_method = "DELETE" has neither a body nor a checksum.
func TestADeletionMustSayWhatItDeletes(t *testing.T) {
	for _, r := range []requester{newAPI(t), newPair(t)} {
		saveRun(r, "/tf/net", "A")
		saveRun(r, "/tf/net", "B")
		refuseAll := func() {
			t.Helper()
			for _, query := range []string{"", "?", "?ID=C", "?ttl=20m", "?all=false", "?earlier=false", "?all", "?all=1", "?ID=C;all=true"} {
				got := r.do("DELETE", "/tf/net"+query, "").is(405, "method_not_allowed")
				if !bytes.Contains(got.raw, []byte("?all=true")) || !bytes.Contains(got.raw, []byte("leave unlock_method")) {
					t.Errorf("%q: got %s", query, got.raw)
				}
			}
			for _, query := range []string{"?all=true&earlier=true", "?earlier=true&ID=C&all=true", "?all=true&all=false"} {
				r.do("DELETE", "/tf/net"+query, "").is(400, "invalid_request").has("field", "all")
			}
			r.do("GET", "/tf/net", "").is(200, "").has("from", "B")
			r.do("GET", "/tf/net?back=1", "").is(200, "").has("from", "A")
		}
		refuseAll()
		r.do("LOCK", "/tf/net", lock("C", "alice@a")).is(200, "")
		refuseAll()
		r.do("GET", "/v1/leases/tf/net", "").is(200, "").has("held", true)
	}
}

// Terraform prints only the status of these answers.
func TestAWrongMethodSettingOfTerraformIsLogged(t *testing.T) {
	var log bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &log}))
	const attempts = 100
	for range attempts {
		a.do("DELETE", "/tf/net", "").is(405, "method_not_allowed")
	}
	if lines := strings.Count(log.String(), "TF_HTTP_UNLOCK_METHOD"); lines == 0 || lines == attempts {
		t.Errorf("got %d lines for %d requests, want a few: %s", lines, attempts, &log)
	}
}

// GitLab's addresses for locking end in /lock. Here, that is the name of another state.
func TestALockAddressOfAnotherStateIsNamed(t *testing.T) {
	a := newAPI(t)
	saveRun(a, "/tf/net", "A")
	a.do("LOCK", "/tf/net/lock", lock("B", "alice@a")).is(200, "")
	if got := a.do("POST", "/tf/net?ID=B", from("B")).is(409, "lease_lost"); !bytes.Contains(got.raw, []byte("lock_address")) {
		t.Errorf("a lock of another state: got %s", got.raw)
	}
	if got := a.do("POST", "/tf/net?ID=A", from("late")).is(409, "lease_lost"); bytes.Contains(got.raw, []byte("lock_address")) {
		t.Errorf("a lock that has ended: got %s", got.raw)
	}
	a.do("GET", "/tf/net", "").is(200, "").has("from", "A")
}
