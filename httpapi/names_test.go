package httpapi

import (
	"bufio"
	"bytes"
	"net/http"
	"net/textproto"
	"slices"
	"testing"
	"unicode/utf8"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// A write names its lease in a header, and HTTP drops the spaces around a header's value.
// "job " would come as "job", another lease, so there is no lease or key of that name.
func TestP15_NamesThatAHeaderCannotCarry(t *testing.T) {
	a := newAPI(t)
	for _, name := range []string{" ", "job ", " job", " job/a", "job/a  ", "job\t"} {
		name = escapeAll(name)
		a.invalid("name", "POST", "/v1/leases/"+name+"/acquire", `{"holder":"h"}`)
		a.invalid("key", "PUT", "/v1/kv/"+name, "v", "Fencing-Token", "1")
	}
	a.invalid("ops[0].key", "POST", "/v1/txn", `{"token":1,"ops":[{"op":"put","key":"job ","value_base64":""}]}`)
	a.invalid("lease", "POST", "/v1/txn", `{"token":1,"lease":" job","ops":[{"op":"fence","key":"k"}]}`)
}

// All other names come back from a header byte for byte: non-ASCII as UTF-8.
func TestP15_NamesSurviveAHeader(t *testing.T) {
	alsoOnTrunks(t, TestP15_NamesSurviveAHeader)
	p := newPair(t)
	for _, name := range []string{"a b", "job /a", "a,b", `"a"`, "a;b=c", "a: b", "é", "日本", "\u00a0a\u00a0", "\u2003", "\ufeffa", "%20a%20", "=?utf-8?q?a?="} {
		token := p.do("POST", "/v1/leases/"+escapeAll(name)+"/acquire", acquireBody).is(200, "").has("name", name).number("token")
		p.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token10(token), "Fencing-Lease", name, "Fencing-Open", "true").is(200, "")
		p.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token10(token), "Fencing-Lease", name+"x").is(412, "wrong_lease")
	}
	// Each character at the beginning, in the middle and at the end, by way of Go's
	// client and server.
	var names []string
	for r := rune(1); r <= 0xffff; r++ {
		if name := string(r) + "a" + string(r) + "a" + string(r); r != utf8.RuneError && fsm.CheckName(name, 512) == nil {
			names = append(names, name)
		}
	}
	var sent bytes.Buffer
	if err := (http.Header{wire.HeaderFencingLease: names}).Write(&sent); err != nil {
		t.Fatal(err)
	}
	sent.WriteString("\r\n")
	got, err := textproto.NewReader(bufio.NewReader(&sent)).ReadMIMEHeader()
	if err != nil || len(names) < 60_000 || !slices.Equal(got[wire.HeaderFencingLease], names) {
		t.Errorf("not all of %d names came back: %v", len(names), err)
	}
}
