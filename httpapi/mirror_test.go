package httpapi

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/feed"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/poll"
)

// A mirroredCopy folds the events of a mirror, as a client does.
type mirroredCopy struct {
	*watching
	schema  *spec
	keys    map[string]wire.MirroredKey
	holders map[uint64]wire.MirroredHolder
	index   string
	events  int // how many events the last step had
}

func copyOf(w *watching, schema *spec) *mirroredCopy {
	w.t.Helper()
	if w.status != 200 {
		body, _ := io.ReadAll(w.lines)
		w.t.Fatalf("got %d: %s", w.status, body)
	}
	return &mirroredCopy{watching: w, schema: schema}
}

// step reads up to the next message with an id.
func (c *mirroredCopy) step() *mirroredCopy {
	c.t.Helper()
	for c.events = 0; ; {
		b := c.mustNext()
		if b.event != "" {
			c.apply(b)
		}
		if b.id != "" {
			c.index = b.id
			return c
		}
	}
}

func (c *mirroredCopy) apply(b block) {
	c.t.Helper()
	var changes wire.Changes
	if err := c.schema.CheckSchema("Changes", []byte(b.data)); err != nil || b.event != wire.MirrorChanges {
		c.t.Fatalf("%.200v is not as documented: %v", b, err)
	}
	if err := json.Unmarshal([]byte(b.data), &changes); err != nil {
		c.t.Fatal(err)
	}
	if changes.Last != (b.id != "") || changes.Last && token10(changes.Index) != b.id {
		c.t.Errorf("last %t and index %d, but id %q", changes.Last, changes.Index, b.id)
	}
	c.events++
	if changes.Reset {
		c.keys, c.holders = map[string]wire.MirroredKey{}, map[uint64]wire.MirroredHolder{}
	}
	for _, k := range changes.Keys {
		c.keys[k.Key] = k
	}
	for _, h := range changes.Holders {
		c.holders[h.Token] = h
	}
	for _, key := range changes.Deleted {
		delete(c.keys, key)
	}
	for _, h := range changes.Ended {
		delete(c.holders, h.Token)
	}
}

// has checks the names of the copy's keys, followed by those of its holders' leases.
func (c *mirroredCopy) has(want ...string) {
	c.t.Helper()
	got := slices.Sorted(maps.Keys(c.keys))
	for _, token := range slices.Sorted(maps.Keys(c.holders)) {
		got = append(got, c.holders[token].Lease)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("the copy has %q, want %q", got, want)
	}
}

func (c *mirroredCopy) ends() {
	c.t.Helper()
	if b, err := c.next(); err != io.EOF {
		c.t.Errorf("got %.200v and %v, want the end", b, err)
	}
}

func TestP17_AMirrorSendsThePrefixAndThenItsChanges(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		first := s.node.grant("app/a", `one "quoted"`, 60_000)
		s.node.grant("other", "two", 60_000)
		s.node.change(first, putOp("app/host"), putOp("app/port"), putOp("apple"))
		all := copyOf(s.watch("/v1/mirror?prefix=app/"), schema)
		keys := copyOf(s.watch("/v1/mirror?prefix=app/&kind=kv"), schema)
		leases := copyOf(s.watch("/v1/mirror?prefix=app/&kind=lease"), schema)
		all.step().has("app/host", "app/port", "app/a")
		keys.step().has("app/host", "app/port")
		leases.step().has("app/a")
		if all.index != token10(s.node.index()) || all.holders[first].Holder != `one "quoted"` {
			t.Errorf("got %+v at %s", all.holders, all.index)
		}

		s.node.change(first, deleteOp("app/host"), putOp("app/user"))
		all.step().has("app/port", "app/user", "app/a")
		keys.step().has("app/port", "app/user")
		if got := all.keys["app/user"].Version; got != s.node.index() || all.events != 1 {
			t.Errorf("got version %d in %d events, want %d in one", got, all.events, s.node.index())
		}
		s.node.free("app/a", first)
		all.step().has("app/port", "app/user")
		leases.step().has()
	})
}

func TestAMirrorSendsLargeValuesWhole(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		token := s.node.grant("l", "h", 60_000)
		values := map[string][]byte{}
		for _, size := range []int{0, 1, watchChunkBytes/4*3 - 1, watchChunkBytes / 4 * 3, watchChunkBytes/4*3 + 1, 200_000, 200_001} {
			key := fmt.Sprintf(`k/"\ü<%d`, size)
			values[key] = bytes.Repeat([]byte("\xff\n\x00\r:"), size)[:size]
			s.node.change(token, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: values[key], ContentType: `text/x; a="b"`})
		}
		c := copyOf(s.watch("/v1/mirror?prefix=k/"), schema).step()
		for key, want := range values {
			if got := c.keys[key]; got.ValueBase64 != base64.StdEncoding.EncodeToString(want) || got.ContentType != `text/x; a="b"` {
				t.Errorf("%s: got %d characters of type %q", key, len(got.ValueBase64), got.ContentType)
			}
		}
		if len(c.keys) != len(values) || c.events < 2 {
			t.Errorf("got %d keys in %d events", len(c.keys), c.events)
		}
	})
}

// Of all text, control characters grow the most in JSON. A step's items come in a random order.
func TestNoLineOfAMirrorIsLongerThanClientsAccept(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		token := s.node.grant("l", "h", 60_000)
		w := s.watch("/v1/mirror?prefix=k/")
		metadata := []*fsmpb.Pair{{Key: "k", Value: strings.Repeat("\x01", 4000)}}
		for round := range 100 {
			for i := range 20 {
				s.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: fmt.Sprint("k/", round, "/", i), Holder: "h", TtlMs: 60_000, Metadata: metadata}}})
			}
			s.node.change(token, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: "k/large", Value: make([]byte, DefaultLimits().ValueBytes)})
			for _, b := range w.until(s.node.index()) {
				if len(b.data) > 1<<20 {
					t.Fatalf("a line has %d bytes", len(b.data))
				}
			}
		}
	})
}

func TestAQuietMirrorSendsOnlyItsIndex(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		token := s.node.grant("app/a", "h", 60_000)
		c := copyOf(s.watch("/v1/mirror?prefix=app/"), schema).step()
		began := time.Now()
		s.node.Apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: &fsmpb.Acquire{Name: "app/a", Holder: "waits", TtlMs: 5000, WaitMs: 60_000}}})
		s.node.change(token, putOp("other"), fenceOp("app/k"), deleteOp("app/none"))
		s.node.change(1<<40, putOp("app/refused"))
		if b := c.mustNext(); b != (block{id: token10(s.node.index())}) || time.Since(began) != mirrorHeartbeat {
			t.Errorf("got %+v after %s, want only the index after %s", b, time.Since(began), mirrorHeartbeat)
		}
	})
}

func TestAPrefixThatIsTooLargeIsRefusedWithItsSize(t *testing.T) {
	schema := loadSpec(t)
	for name, limit := range map[string]func(*Limits){
		"items": func(l *Limits) { l.MirrorItems = 2 },
		"bytes": func(l *Limits) { l.MirrorBytes = 8 },
	} {
		bubble.Test(t, func(t *testing.T) {
			node, limits := newMemory("n1"), DefaultLimits()
			limit(&limits)
			s := serveInMemory(t, node, New(node, Options{Limits: limits}))
			defer s.stop()
			token := node.grant("l", "h", 60_000)
			node.change(token, putOp("k/1"), putOp("k/2"))
			c := copyOf(s.watch("/v1/mirror?prefix=k/"), schema).step()
			node.change(token, deleteOp("k/1"), putOp("k/3"))
			c.step().has("k/2", "k/3")

			node.change(token, putOp("k/4"))
			const size = "has 3 keys and holders with 12 bytes"
			b := c.mustNext()
			if err := schema.CheckSchema("Problem", []byte(b.data)); err != nil || b.event != wire.MirrorRefused || b.id != "" || !strings.Contains(b.data, size) {
				t.Errorf("%s: got %+v, %v", name, b, err)
			}
			c.ends()
			late := s.watch("/v1/mirror?prefix=k/")
			if body, _ := io.ReadAll(late.lines); late.status != 413 || !strings.Contains(string(body), size) {
				t.Errorf("%s: got %d: %s", name, late.status, body)
			}
		})
	}
}

func TestAMirrorCountsAsAWatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, feed.New(100, 2))
		defer s.stop()
		s.watch("/v1/watch")
		s.watch("/v1/mirror")
		for _, target := range []string{"/v1/watch", "/v1/mirror"} {
			if got := s.watch(target).status; got != 429 {
				t.Errorf("%s beyond the node's limit: got %d", target, got)
			}
		}
	})
	bubble.Test(t, func(t *testing.T) {
		node, limits := newMemory("n1"), DefaultLimits()
		limits.ClientOpen = 1
		s := serveInMemory(t, node, New(node, Options{Limits: limits}))
		defer s.stop()
		s.watch("/v1/mirror")
		for _, target := range []string{"/v1/watch", "/v1/mirror"} {
			if got := s.watch(target).status; got != 429 {
				t.Errorf("%s beyond the client's limit: got %d", target, got)
			}
		}
	})
}

func TestAMirrorThatIsNotReadIsCutAndDelaysNobody(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		s := newWatchServer(t, nil)
		defer s.stop()
		token := s.node.grant("l", "h", 600_000)
		const keys, stopped = 5000, 5
		for i := range keys {
			s.node.change(token, putOp(fmt.Sprint("k/", i)))
		}
		for range stopped {
			w := s.watch("/v1/mirror?prefix=k/")
			w.mustNext()
			synctest.Wait()
			s.node.change(token, putOp("k/0")) // so that the next one can't share this one's view
		}
		began := time.Now()
		quick := copyOf(s.watch("/v1/mirror?prefix=k/"), schema).step()
		if len(quick.keys) != keys || time.Since(began) > time.Second {
			t.Errorf("got %d keys after %s", len(quick.keys), time.Since(began))
		}
		quick.conn.Close()
		time.Sleep(watchWriteBound + time.Second)
		if got := s.node.Feed.Watchers(); got != 0 {
			t.Errorf("%d mirrors are left", got)
		}
	})
}

func TestAMirrorEndsWithItsNode(t *testing.T) {
	schema := loadSpec(t)
	for _, why := range []error{cluster.ErrNoLeader, cluster.ErrShuttingDown} {
		bubble.Test(t, func(t *testing.T) {
			s := newWatchServer(t, nil)
			defer s.stop()
			c := copyOf(s.watch("/v1/mirror"), schema).step()
			s.node.Feed.End(why)
			c.ends()
		})
	}
}

func TestAMirrorEndsWithEitherPermission(t *testing.T) {
	schema := loadSpec(t)
	for _, revoke := range []func(*access.Principal){
		func(p *access.Principal) { p.Read = []string{"jobs/a"} },
		func(p *access.Principal) { p.Watch = nil },
		func(p *access.Principal) { p.TokenHash = access.Hash("replaced") },
	} {
		bubble.Test(t, func(t *testing.T) {
			a := newGuardedAPI(t, nil)
			go a.handler.auth.access.Run(t.Context())
			s := serveInMemory(t, a.node, a.handler)
			defer s.stop()
			c := copyOf(s.watch("/v1/mirror?prefix=jobs/", "Authorization", bearer("all")), schema).step()
			changed := a.handler.auth.access.Changed()
			if err := access.Edit(a.node.permissionsFile, func(p *access.Policy) error { revoke(p.Principals["all"]); return nil }); err != nil {
				t.Fatal(err)
			}
			go func() {
				<-changed
				a.node.grant("jobs/secret", "h", 5000)
			}()
			rest, err := io.ReadAll(c.lines)
			if err != nil || bytes.Contains(rest, []byte("secret")) {
				t.Errorf("got %q and %v", rest, err)
			}
		})
	}
}

func TestAMirrorFollowsThePermissionsForATerraformState(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		go a.handler.auth.access.Run(t.Context())
		s := serveInMemory(t, a.node, a.handler)
		defer s.stop()
		allow := func(read, watch string) {
			a.editPermissions(func(p *access.Policy) {
				p.Principals["tf"].Read, p.Principals["tf"].Watch = []string{read}, []string{watch}
			})
		}
		token := a.node.grant("l", "h", 600_000)
		a.node.change(token, putOp("tf/net/0"), putOp("tf/net/.last"), putOp("tf/net/notes"))
		allow("tf/net/", "tf/net/")
		c := copyOf(s.watch("/v1/mirror?prefix=tf/net/", "Authorization", bearer("tf")), schema)
		c.step().has("tf/net/notes")
		for _, step := range []struct {
			read, watch string
			want        []string
		}{
			{"tf/net", "tf/net", []string{"tf/net/.last", "tf/net/0", "tf/net/notes"}},
			{"tf/net/", "tf/net", []string{"tf/net/notes"}},
			{"tf/net", "tf/net/", []string{"tf/net/notes"}},
		} {
			allow(step.read, step.watch)
			a.node.change(token, putOp("tf/net/0"), putOp("tf/net/notes"))
			for c.index != token10(a.node.index()) {
				c.step()
			}
			c.has(step.want...)
		}
	})
}

func TestP17_AMirrorIsAtLeastAsNewAsItsRequest(t *testing.T) {
	schema := loadSpec(t)
	bubble.Test(t, func(t *testing.T) {
		leader, follower := newMemory("n1"), newMemory("n2")
		follower.status.IsLeader = false
		atLeader := New(leader, Options{})
		defer atLeader.Close()
		s := serveInMemory(t, follower, New(follower, Options{Nodes: inProcess{atLeader}}))
		defer s.stop()
		leader.story()
		if got := s.watch("/v1/mirror").status; got != 503 {
			t.Errorf("at a follower that stays behind: got %d", got)
		}
		time.AfterFunc(time.Second, follower.story)
		copyOf(s.watch("/v1/mirror"), schema).step().has("k/1", "k/3", "other")
	})
}

func TestANodeThatIsCutOffForwardsAMirror(t *testing.T) {
	c := newDetourCluster(t)
	token := c.acquire().is(200, "").number("token")
	var resp *http.Response
	poll.Eventually(t, "the mirror is answered", func() bool {
		var err error
		if resp, err = http.Get(c.cutOff.url + "/v1/mirror"); err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode == 200 || resp.Body.Close() != nil
	})
	defer resp.Body.Close()
	mirrored := copyOf(&watching{t: t, lines: bufio.NewReader(resp.Body), status: resp.StatusCode}, c.spec)
	mirrored.step().has("l")
	c.head.change(token, putOp("k"))
	for mirrored.index != token10(c.head.index()) {
		mirrored.step()
	}
	mirrored.has("k", "l")
}

// The node that serves it may not have the new permissions yet.
func TestAForwardedMirrorEndsWhenItsCallerMaySeeLess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		go a.handler.auth.access.Run(t.Context())
		const prefix = "tf/net/"
		x := &exchange{}
		x.caller = service.Caller{Authorizer: a.handler.authorizer, Principal: "all", Bearer: "allall"}
		x.query.prefix = prefix
		stillAllowed := forwardedMirrorCheck(x)
		for read, want := range map[string]bool{"tf/net": true, "tf/net/": false, "other/": false} {
			a.editPermissions(func(p *access.Policy) { p.Principals["all"].Read = []string{read} })
			if stillAllowed(prefix) != want {
				t.Errorf("with the permission to read %q: got %t", read, !want)
			}
		}
	})
}

func TestMirrorChecksItsParameters(t *testing.T) {
	a := newAPI(t)
	for query, field := range map[string]string{
		"kind=": "kind", "kind=refused": "kind", "kind=kv,refused": "kind", "from=1": "from", "follow=false": "follow",
		"prefix=" + strings.Repeat("p", 513): "prefix", "consistency=stale": "consistency", "prefix=%ff": "prefix",
	} {
		a.do("GET", "/v1/mirror?"+query, "").is(400, "invalid_request").has("field", field)
	}
}
