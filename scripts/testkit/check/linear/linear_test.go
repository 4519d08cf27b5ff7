package linear

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fencepost/scripts/testkit/check"
)

// A story is a history made by hand, of lease a and key k. Its instants are
// milliseconds; one that ends at 0 has no answer.
type story struct{ check.History }

func (s *story) call(start, end int64, method, path, body string, status int, answer string) *check.Exchange {
	x := &check.Exchange{
		ID: len(s.Exchanges) + 1, Start: start * 1e6, End: end * 1e6, Method: method, Path: path, Body: []byte(body),
		Header: map[string]string{},
	}
	if end != 0 {
		x.Status, x.Answer = status, []byte(answer)
	}
	s.Exchanges = append(s.Exchanges, x)
	return x
}

// acquire is answered with the token and the whole TTL of a second.
func (s *story) acquire(start, end int64, token int) *check.Exchange {
	return s.call(start, end, "POST", "/v1/leases/a/acquire", `{"ttl_ms":1000}`, 200, fmt.Sprintf(`{"token":%d,"expires_in_ms":1000}`, token))
}

func (s *story) renew(start, end int64, token, status int) {
	answer := `{"expires_in_ms":1000}`
	if status != 200 {
		answer = `{"code":"lease_lost"}`
	}
	s.call(start, end, "POST", "/v1/leases/a/renew", fmt.Sprintf(`{"token":%d}`, token), status, answer)
}

func (s *story) release(start, end int64, token int) {
	s.call(start, end, "POST", "/v1/leases/a/release", fmt.Sprintf(`{"token":%d}`, token), 200, `{"released":true}`)
}

func (s *story) see(start, end int64, token int) {
	s.call(start, end, "GET", "/v1/leases/a", "", 200, fmt.Sprintf(`{"held":%t,"token":%d,"expires_in_ms":9}`, token != 0, token))
}

func (s *story) put(start, end int64, value string, token, status int) *check.Exchange {
	x := s.call(start, end, "PUT", "/v1/kv/k", value, status, `{}`)
	x.Header["Fencing-Token"] = fmt.Sprint(token)
	return x
}

// keyedPut is an attempt that is answered with a version. All have the same idempotency key.
func (s *story) keyedPut(start int64, value string, version int) {
	x := s.put(start, start+10, value, 5, 200)
	x.Key = "key"
	x.Answer = fmt.Appendf(nil, `{"version":%d}`, version)
}

func (s *story) get(start, end int64, value string) {
	s.call(start, end, "GET", "/v1/kv/k", "", 200, value).Told = map[string]string{"Fencing-Lease": "a"}
}

// other is how another lease is granted, b.
func (s *story) other(start, end int64, token int) {
	s.call(start, end, "POST", "/v1/leases/b/acquire", `{"ttl_ms":1000}`, 200, fmt.Sprintf(`{"token":%d,"expires_in_ms":1000}`, token))
}

func (s *story) txn(start, end int64, body string) {
	s.call(start, end, "POST", "/v1/txn", body, 200, `{}`)
}

func (s *story) absent(start, end int64) { s.call(start, end, "GET", "/v1/kv/k", "", 404, `{}`) }

func TestSoundHistoriesHaveAnOrder(t *testing.T) {
	for name, tell := range map[string]func(s *story){
		"P11: a forgotten write is applied again": func(s *story) {
			s.keyedPut(10, "v", 1)
			s.put(50, 60, "w", 5, 200)
			s.keyedPut(599_000, "v", 1)
			s.get(599_100, 599_110, "w")
			s.keyedPut(600_010, "v", 1) // the cluster's clock may have stood still
			s.get(600_100, 600_110, "w")
			s.keyedPut(601_000, "v", 2)
			s.get(601_100, 601_110, "v")
			s.put(602_000, 602_010, "x", 5, 200)
			s.keyedPut(603_000, "v", 2)
			s.get(603_100, 603_110, "x")
		},
		"P11: a late retry tells the outcome that was lost": func(s *story) {
			s.put(10, 0, "v", 5, 0).Key = "key"
			s.get(30, 40, "v")
			s.put(50, 60, "w", 5, 200)
			s.keyedPut(600_010, "v", 1)
			s.get(600_100, 600_110, "w")
		},
		"P11: a forgotten delete is applied again, with the same answer": func(s *story) {
			s.call(10, 20, "DELETE", "/v1/kv/k", "", 200, `{}`).Key = "key"
			s.put(50, 60, "w", 5, 200)
			s.call(601_000, 601_010, "DELETE", "/v1/kv/k", "", 200, `{}`).Key = "key"
			s.absent(602_000, 602_010)
		},
		"P11: late retries of a delete get its first answer": func(s *story) {
			s.call(10, 20, "DELETE", "/v1/kv/k", "", 200, `{}`).Key = "key"
			s.put(50, 60, "w", 5, 200)
			s.call(601_000, 601_010, "DELETE", "/v1/kv/k", "", 503, `{}`).Key = "key"
			s.call(602_000, 602_010, "DELETE", "/v1/kv/k", "", 200, "{}\n").Key = "key"
			s.get(603_000, 603_010, "w")
		},
		"P11: a forgotten acquire is granted again": func(s *story) {
			s.acquire(10, 20, 5).Key = "key"
			s.call(30, 40, "POST", "/v1/leases/a/cancel", "", 200, `{"cancelled":true}`).Key = "key"
			s.acquire(602_000, 602_010, 9).Key = "key"
			s.put(602_020, 602_030, "v", 9, 200)
		},
		"one holder after the other": func(s *story) {
			s.acquire(10, 20, 5)
			s.put(30, 40, "v", 5, 200)
			s.renew(50, 60, 5, 200)
			s.see(61, 62, 5)
			s.release(70, 80, 5)
			s.see(81, 82, 0)
			s.put(83, 84, "w", 5, 412)
			s.renew(85, 86, 5, 409)
			s.acquire(90, 100, 9)
			s.put(110, 120, "x", 5, 412)
			s.get(130, 140, "v")
		},
		"expiry after the last promise": func(s *story) {
			s.acquire(10, 20, 5)
			s.renew(900, 910, 5, 200)
			s.see(1890, 1895, 5)
			s.acquire(1900, 1910, 7)
			s.renew(1920, 1930, 5, 409)
		},
		"a lease that outlives its promise, since nobody led": func(s *story) {
			s.acquire(10, 20, 5)
			s.renew(5020, 5030, 5, 200)
			s.acquire(6020, 6030, 8)
		},
		"a release without an answer": func(s *story) {
			s.acquire(10, 20, 5)
			s.release(30, 0, 5)
			s.see(40, 50, 5)
			s.acquire(60, 70, 9)
		},
		"a cancelled acquire": func(s *story) {
			s.acquire(10, 20, 5).Key = "k1"
			s.call(30, 40, "POST", "/v1/leases/a/cancel", "", 200, `{"cancelled":true}`).Key = "k1"
			s.acquire(50, 60, 7)
		},
		"an acquire repeated": func(s *story) {
			s.acquire(10, 0, 0).Key = "k1"
			s.acquire(30, 40, 5).Key = "k1"
			s.acquire(50, 60, 5).Key = "k1"
		},
		"writes without an answer, one late, one never": func(s *story) {
			s.put(10, 0, "v", 5, 0)
			s.put(11, 0, "never", 5, 0)
			s.absent(20, 30)
			s.get(40, 50, "v")
			s.put(60, 70, "w", 5, 503)
			s.call(80, 0, "DELETE", "/v1/kv/k", "", 0, "")
			s.get(90, 100, "v")
			s.absent(110, 120)
		},
		"a transaction, read as a list": func(s *story) {
			s.call(10, 20, "POST", "/v1/txn", `{"token":5,"ops":[{"op":"put","key":"k","value_base64":"dg=="},{"op":"delete","key":"l"}]}`, 200, `{}`)
			s.call(30, 40, "GET", "/v1/kv?values=true", "", 200, `{"keys":[{"key":"k","value_base64":"dg=="}]}`)
		},
		"an open key, which two leases write": func(s *story) {
			s.acquire(10, 20, 5)
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200).Header["Fencing-Open"] = "true"
			s.put(50, 60, "w", 6, 200)
		},
		"a key that is moved": func(s *story) {
			s.acquire(10, 20, 5)
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200)
			s.txn(50, 60, `{"tokens":{"a":5,"b":6},"ops":[{"op":"move","key":"k","lease":"a","to":"b"}]}`)
			s.put(70, 80, "w", 6, 200)
		},
		"a key that was deleted, and perhaps one without an answer": func(s *story) {
			s.acquire(10, 20, 5)
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200)
			s.call(50, 60, "DELETE", "/v1/kv/k", "", 200, `{}`).Header["Fencing-Token"] = "5"
			s.put(70, 80, "w", 6, 200)
			s.call(81, 0, "POST", "/v1/txn", `{"token":6,"ops":[{"op":"delete","key":"k"}]}`, 0, "")
			s.put(90, 100, "x", 5, 200)
		},
		"a lease with several slots is left out": func(s *story) {
			s.get(1, 2, "")
			s.Exchanges[0].Status = 404
			for token := range 3 {
				s.acquire(10, 20, token+5).Body = []byte(`{"slots":3}`)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			var s story
			tell(&s)
			if v := Judge(&s.History, ""); len(v.Findings) > 0 || v.Note == "none" {
				t.Errorf("%s: %q", v.Note, v.Findings)
			}
		})
	}
}

// Each of these has one wrong answer, which is found.
func TestPlantedAnswersAreFound(t *testing.T) {
	for name, tell := range map[string]func(s *story){
		"P1: a token below an older one": func(s *story) {
			s.release(30, 40, 5)
			s.acquire(50, 60, 4)
		},
		"P3: two holders": func(s *story) { s.acquire(30, 40, 7) },
		"P3: the first holder renews after the second came": func(s *story) {
			s.acquire(1100, 1110, 7)
			s.renew(1120, 1130, 5, 200)
		},
		"P3: released, and held": func(s *story) {
			s.release(30, 40, 5)
			s.see(50, 60, 5)
		},
		"P3: released by one who held nothing": func(s *story) {
			s.acquire(1100, 1110, 7)
			s.release(1120, 1130, 5)
		},
		"P4: an older token writes after a newer one was granted": func(s *story) {
			s.acquire(1100, 1110, 7)
			s.put(1120, 1130, "x", 5, 200)
		},
		"P4: guard held without holding": func(s *story) {
			s.release(30, 40, 5)
			s.put(50, 60, "x", 5, 200).Header["Fencing-Guard"] = "held"
		},
		"P16: a released token writes": func(s *story) {
			s.release(30, 40, 5)
			s.put(50, 60, "x", 5, 200)
		},
		"P16: a token writes that was released when its time was up": func(s *story) {
			s.call(1100, 1110, "POST", "/v1/leases/a/release", `{"token":5}`, 200, `{"released":false}`)
			s.put(1120, 1130, "x", 5, 200)
		},
		"P16: a cancelled token writes": func(s *story) {
			s.Exchanges[0].Key = "k1"
			s.call(30, 40, "POST", "/v1/leases/a/cancel", "", 200, `{"cancelled":true}`).Key = "k1"
			s.put(50, 60, "x", 5, 200)
		},
		"P16: the second token of a transaction was released": func(s *story) {
			s.other(21, 22, 6)
			s.release(30, 40, 5)
			s.txn(50, 60, `{"tokens":{"b":6,"a":5},"ops":[{"op":"put","key":"l","lease":"b","value_base64":""},{"op":"put","key":"k","lease":"a","value_base64":""}]}`)
		},
		"P16: another lease writes a key": func(s *story) {
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200)
			s.put(50, 60, "w", 6, 200)
		},
		"P16: another lease creates a key that is there, as an open one": func(s *story) {
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200)
			s.put(50, 60, "w", 6, 200).Header["Fencing-Open"] = "true"
		},
		"P16: another lease fences a key": func(s *story) {
			s.other(21, 22, 6)
			s.put(30, 40, "v", 5, 200)
			s.txn(50, 60, `{"token":6,"ops":[{"op":"fence","key":"k"}]}`)
		},
		"P16: a key is another lease's without a move": func(s *story) {
			s.put(30, 40, "v", 5, 200)
			s.get(50, 60, "v")
			s.Exchanges[len(s.Exchanges)-1].Told["Fencing-Lease"] = "b"
		},
		"P7: granted to another before the promise": func(s *story) { s.acquire(900, 910, 7) },
		"P7: the holder is refused before the promise of a renewal": func(s *story) {
			s.renew(500, 510, 5, 200)
			s.renew(1400, 1410, 5, 409)
		},
		"P7: free before the promise": func(s *story) { s.see(900, 910, 0) },
		"P9: an old value": func(s *story) {
			s.put(30, 40, "v", 5, 200)
			s.put(50, 60, "w", 5, 200)
			s.get(70, 80, "v")
		},
		"P9: a value is gone": func(s *story) {
			s.put(30, 40, "v", 5, 200)
			s.absent(50, 60)
		},
		"P10: refused as unavailable, and applied": func(s *story) {
			s.put(30, 40, "v", 5, 503)
			s.get(50, 60, "v")
		},
		"P11: a write is forgotten too early": func(s *story) {
			s.keyedPut(30, "v", 1)
			s.put(50, 60, "w", 5, 200)
			s.keyedPut(599_000, "v", 2)
			s.get(599_100, 599_110, "v")
		},
		"P11: a forgotten write is acknowledged again, and lost": func(s *story) {
			s.keyedPut(30, "v", 1)
			s.put(50, 60, "w", 5, 200)
			s.keyedPut(601_000, "v", 2)
			s.get(601_100, 601_110, "w")
		},
		"P11: a repeated write is applied again": func(s *story) {
			s.put(30, 40, "v", 5, 200).Key = "w"
			s.put(50, 60, "w", 5, 200)
			s.put(70, 80, "v", 5, 200).Key = "w"
			s.get(90, 100, "v")
		},
	} {
		t.Run(name, func(t *testing.T) {
			var s story
			s.acquire(10, 20, 5)
			tell(&s)
			dir := t.TempDir()
			v := Judge(&s.History, dir)
			if len(v.Findings) != 1 || !strings.Contains(v.Findings[0], "no order explains") {
				t.Fatalf("%s: %q", v.Note, v.Findings)
			}
			_, path, _ := strings.Cut(v.Findings[0], "; view: ")
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%q: %v", v.Findings[0], err)
			}
		})
	}
}
