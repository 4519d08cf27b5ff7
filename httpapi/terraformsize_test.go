package httpapi

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/terraform"
)

// spaces is a body without an end.
type spaces struct{}

func (spaces) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = ' '
	}
	return len(p), nil
}

func sendState(t *testing.T, method, url string, body io.Reader, length int64, headers ...string) (*http.Response, []byte) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	r.ContentLength = length
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, got
}

// The answer comes before any of the body, at the leader and at a follower.
func TestAStateAboveTheLimitIsRefusedUnread(t *testing.T) {
	p := newPair(t)
	for _, url := range []string{p.leaderURL, p.followerURL} {
		for _, expect := range []string{"", "Expect: 100-continue\r\n"} {
			conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintf(conn, "POST /tf/net?ID=A HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n%s\r\n", terraform.StateBytes+1, expect)
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			if resp.StatusCode != 413 || err != nil || !bytes.Contains(body, fmt.Appendf(nil, `"limit_bytes":%d`, terraform.StateBytes)) {
				t.Errorf("%q: got %s, %v: %s", expect, resp.Status, err, body)
			}
			// The node is still listening, so it has not waited for a deadline. And a client that
			// sends everything before it reads meets no reset.
			if expect == "" && !testing.Short() {
				if _, err := io.CopyN(conn, spaces{}, terraform.StateBytes+1); err != nil {
					t.Errorf("sending the body: %v", err)
				}
			}
			conn.Close()
		}
	}
	if p.mu.Lock(); len(p.seen) != 2 {
		t.Errorf("the leader saw %d requests, want only its own 2", len(p.seen))
	}
	p.mu.Unlock()
}

func TestStatesAtTheLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("sends hundreds of megabytes")
	}
	p := newPair(t)
	url, body := p.followerURL+"/tf/net", lock("A", "alice@a")
	sendState(t, "LOCK", url, strings.NewReader(body), int64(len(body)))
	for _, c := range []struct {
		size, length int64
		want         int
	}{
		{terraform.StateBytes, terraform.StateBytes, 200},
		{terraform.StateBytes, -1, 200},
		{terraform.StateBytes + 1, -1, 413},
		{1 << 40, -1, 413},
		{1 << 40, 1 << 40, 413},
	} {
		state := io.LimitReader(io.MultiReader(strings.NewReader("{}"), spaces{}), c.size)
		if resp, got := sendState(t, "POST", url+"?ID=A", state, c.length); resp.StatusCode != c.want {
			t.Errorf("%+v: got %s: %s", c, resp.Status, got)
		}
	}
	for _, encoding := range []string{"identity", ""} { // without one, Go asks for gzip, as in Terraform
		resp, got := sendState(t, "GET", url, nil, 0, "Accept-Encoding", encoding)
		if len(got) != terraform.StateBytes || string(bytes.TrimSpace(got)) != "{}" || resp.Uncompressed != (encoding == "") {
			t.Errorf("%q: got %s with %d bytes, compressed: %v", encoding, resp.Status, len(got), resp.Uncompressed)
		}
	}
}

func TestRefusingAStateTakesNoMemory(t *testing.T) {
	a := newAPI(t)
	r := httptest.NewRequest("POST", "/tf/net?ID=A", spaces{})
	r.ContentLength = terraform.StateBytes + 1
	w := httptest.NewRecorder()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	a.handler.ServeHTTP(w, r)
	runtime.ReadMemStats(&after)
	if got := after.TotalAlloc - before.TotalAlloc; w.Code != 413 || got > terraform.StateBytes/2 {
		t.Errorf("got %d, and %d bytes were allocated", w.Code, got)
	}
}

// Slow uploads don't hold up a small state, and a large one waits for room.
func TestLargeUploadsWaitForRoom(t *testing.T) {
	spec := loadSpec(t)
	synctest.Test(t, func(t *testing.T) {
		a := newAPIOf(t, spec)
		upload := func(name string) (*io.PipeWriter, chan int) {
			from, to := io.Pipe()
			r, status := httptest.NewRequest("POST", "/tf/"+name+"?ID=A", from), make(chan int, 1)
			a.do("LOCK", "/tf/"+name, lock("A", "alice@a")).is(200, "")
			go func() {
				w := httptest.NewRecorder()
				a.handler.ServeHTTP(w, r) // without a length, it counts as the largest
				from.Close()
				status <- w.Code
			}()
			synctest.Wait()
			return to, status
		}
		finish := func(to *io.PipeWriter, status chan int) int {
			_, _ = io.WriteString(to, "{}")
			to.Close()
			return <-status
		}
		first, firstStatus := upload("first")
		second, secondStatus := upload("second")
		a.do("LOCK", "/tf/small", lock("A", "alice@a")).is(200, "")
		a.do("POST", "/tf/small?ID=A", from("small")).is(200, "")
		if got := finish(upload("refused")); got != 503 {
			t.Errorf("without room: got %d", got)
		}
		third, thirdStatus := upload("third")
		time.Sleep(admission.StateWait / 2)
		if got := [...]int{finish(first, firstStatus), finish(third, thirdStatus), finish(second, secondStatus)}; got != [...]int{200, 200, 200} {
			t.Errorf("got %d", got)
		}
	})
}

func TestLargeStatesWarnEarly(t *testing.T) {
	quotas := []cluster.Usage{{Limit: cluster.Limit{Unit: "bytes"}, Max: 100_000}, {Limit: cluster.Limit{Unit: "leases"}, Max: 10}}
	if got := withStateUsage(quotas, terraform.Sizes{}); len(got) != 2 || got[0].WarnFrom != 0 {
		t.Errorf("without a state: %+v", got)
	}
	got := withStateUsage(quotas, terraform.Sizes{Largest: "tf/a", Bytes: 9000, StoredBytes: 1000})
	if len(got) != 3 || got[0].WarnFrom != 78_000 || got[1].WarnFrom != 0 {
		t.Fatalf("got %+v", got)
	}
	if u := got[2]; u.Used != 9000 || u.By != "tf/a" || u.Max != terraform.StateBytes || u.WarnFrom != u.Max/2 || !strings.HasPrefix(u.Remedy, "Split") {
		t.Errorf("got %+v", u)
	}
}
