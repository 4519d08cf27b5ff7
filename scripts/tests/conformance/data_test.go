//go:build conformance && linux

package conformance

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
)

func guardedKeys(s *scene) {
	a, key := s.connect(), s.name("k")
	lease := a.hold(s.name("job"), time.Hour)
	equal(s, "a missing key is found", a.get(key).want("ok").Found, false)
	version := lease.put(key, "1", fields{"if_version": 0}).want("ok").Version
	lease.put(key, "2", fields{"if_version": 0}).want("refused version_mismatch")
	lease.put(key, "2", fields{"if_version": version + 1}).want("refused version_mismatch")
	lease.about("delete", fields{"key": key, "if_version": 0}).want("refused version_mismatch")
	version = lease.put(key, "2", fields{"if_version": version}).want("ok").Version
	got := a.get(key).want("ok")
	equal(s, "the key", fmt.Sprint(got.Found, got.Version, string(got.Value)), fmt.Sprint(true, version, "2"))

	other := a.hold(s.name("other"), time.Hour)
	other.put(key, "3").want("refused wrong_lease")
	other.finish() // a refusal does not end the lease
	lease.about("delete", fields{"key": key, "if_version": version}).want("ok")
	equal(s, "a deleted key is found", a.get(key).want("ok").Found, false)
	for _, x := range s.proxy.Seen(func(x *exchange) bool { return faultproxy.Changes(x) && to(key)(x) }) {
		equal(s, "the guard", x.Header.Get(wire.HeaderFencingGuard), wire.GuardHeld)
	}
	lease.finish()
}

func transactions(s *scene) {
	lease, a, b := s.connect().hold(s.name("job"), time.Hour), s.name("a"), s.name("b")
	txn := func(ops ...client.TxnOp) *call { return lease.about("txn", fields{"ops": ops}) }
	absent := client.PutOp(a, []byte("again"))
	absent.IfVersion = new(uint64)
	version := txn(client.PutOp(a, []byte("\xff\x00\xfe")), client.PutOp(b, nil), client.CheckOp(s.name("c"), 0)).want("ok").Version
	txn(client.DeleteOp(b), client.CheckOp(a, version+1)).want("refused version_mismatch")
	txn(client.DeleteOp(b), absent).want("refused version_mismatch")
	equal(s, "the values", s.value(a)+","+s.value(b), "\xff\x00\xfe,")
	txn(client.DeleteOp(b), client.CheckOp(a, version)).want("ok")
	if _, err := s.observer.Get(s.ctx(), b); !errors.Is(err, client.ErrNotFound) {
		s.Errorf("reading the deleted key: %v", err)
	}
	for _, x := range s.proxy.Seen(txns) {
		equal(s, "the transaction has the guard held", bytes.Contains(x.Content, []byte(`"held"`)), true)
	}
}

// The shared cluster was restored from a backup, so all cases have such tokens. This one compares them.
func largeTokens(s *scene) {
	a, name, key := s.connect(), s.name("job"), s.name("k")
	lease := a.hold(name, time.Hour)
	token := s.lease(name).Token
	equal(s, "the token has 15 digits or more", token >= 1e14, true)
	equal(s, "the token", lease.token(), token)
	version := lease.put(key, "1").want("ok").Version
	version = lease.put(key, "2", fields{"if_version": version}).want("ok").Version
	version = lease.about("txn", fields{"ops": []fields{{"op": "put", "key": key, "value_base64": "Mw==", "if_version": version}}}).want("ok").Version
	stored, err := s.observer.Get(s.ctx(), key)
	s.must(err)
	equal(s, "the writer's token", stored.Token, token)
	equal(s, "the version that was written", version, stored.Version)
	equal(s, "the version that was read", a.get(key).want("ok").Version, stored.Version)
	equal(s, "the index of the event", a.send("watch", fields{"prefix": key, "from": version}).event("seen").Index, version)
	lease.finish()
	s.free(name)
}

func largestTokens(s *scene) {
	s.ownCluster()
	s.restore(8_000_000_000_000_001)
	largeTokens(s)
}

func awkwardNames(s *scene) {
	a := s.connect()
	for _, end := range []string{
		"a b", "a+b", "100%", "a%2Fb", "%2e%2e", "a?b=c&d#e", `a\b`, `"<'>`, "a;b:c@d,[e]{f}|^`~", "...", "a/acquire", "a/fence",
		"\u00e9", "e\u0301", "日本語/🙂", "a\u2028b", strings.Repeat("x", 512-len(s.name(""))),
	} {
		name, from := s.name(end), s.index()
		lease := a.hold(name, time.Hour)
		equal(s, "the token of "+name, s.lease(name).Token, lease.token())
		lease.put(name, end).want("ok")
		equal(s, "the value of "+name, s.value(name), end)
		equal(s, "the client's value of "+name, string(a.get(name).want("ok").Value), end)
		watch := a.send("watch", fields{"prefix": name, "from": from})
		equal(s, "the name in an event", watch.event("seen").Name, name)
		watch.about("cancel")
		lease.finish()
		s.free(name)
	}
}

// An HTTP library that cleans paths would turn these into the names of others.
func invalidNames(s *scene) {
	a := s.connect()
	lease, from := a.hold(s.name("job"), time.Hour), s.index()
	for _, end := range []string{"a/../b", "a/./b", "a//b", "a/", "a\tb", "a\nb", "a "} {
		a.ask(s.name(end), time.Hour, 0).wantBeforeWork("refused invalid_request")
		lease.put(s.name(end), "v").want("refused invalid_request")
	}
	equal(s, "the events", s.story(from), "")
}

func values(s *scene) {
	a, key := s.connect(), s.name("k")
	lease := a.hold(s.name("job"), time.Hour)
	var all []byte
	for b := range 256 {
		all = append(all, byte(b))
	}
	largest := bytes.Repeat(all, 2048)
	for _, value := range [][]byte{{}, all, []byte("\ufeff text\r\n"), []byte(`{"code":"not_found"}`), largest} {
		lease.about("put", fields{"key": key, "value_base64": value}).want("ok")
		if got := a.get(key).want("ok"); !got.Found || !bytes.Equal(got.Value, value) || s.value(key) != string(value) {
			s.Errorf("wrote %.40q; the cluster has %.40q, and the client read %.40q", value, s.value(key), got.Value)
		}
	}
	lease.put(key, "héllo 🙂").want("ok")
	equal(s, "the text", s.value(key), "héllo 🙂")
	// A node may close the connection before the client has sent all, or read the refusal.
	s.until("a value that is too large is refused", func() bool {
		put := lease.about("put", fields{"key": key, "value_base64": append(largest, 0)})
		if put.result().is("unknown") {
			return false
		}
		put.want("refused too_large")
		return true
	})
}
