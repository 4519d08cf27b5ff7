//go:build conformance && linux

package conformance

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// This file has the means of the mirror's cases: reading views, and a node whose stream a case writes itself.

// reaction is the time that a case gives a wrong client to show its mistake. A correct client does nothing in it, so
// a slow machine can't fail the case.
const reaction = 300 * time.Millisecond

// mirroredKey is a key in the event view.
type mirroredKey struct {
	Value       []byte `json:"value_base64"`
	ContentType string `json:"content_type"`
	Version     uint64
}

// mirror begins a mirror of the case's prefix.
func (s *scene) mirror(a *adapter, more ...fields) *call {
	return a.needs("mirror").send("mirror", append([]fields{{"prefix": s.prefix}}, more...)...)
}

// content describes a view, such as "a=1 b=2 job[7 9]": its keys with their values, and its leases with their
// tokens. It leaves out the case's prefix.
func (s *scene) content(view line) string {
	var items []string
	for _, name := range slices.Sorted(maps.Keys(view.Keys.mirrored)) {
		items = append(items, fmt.Sprintf("%s=%.8s", name, view.Keys.mirrored[name].Value))
	}
	for _, name := range slices.Sorted(maps.Keys(view.Leases)) {
		var tokens []uint64
		for _, h := range view.Leases[name] {
			tokens = append(tokens, h.Token)
		}
		items = append(items, fmt.Sprint(name, tokens))
	}
	return strings.ReplaceAll(strings.Join(items, " "), s.prefix, "")
}

// newest waits until the mirror's newest view matches, and returns it.
func (s *scene) newest(mirror *call, what string, match func(line) bool) (view line) {
	poll.Within(s.TB, patience, "the mirror's view is "+what, func() bool {
		mirror.running()
		views := mirror.received()
		if len(views) == 0 {
			return false
		}
		view = views[len(views)-1]
		return view.Event == "view" && match(view)
	})
	return view
}

// shows waits for a current view with this content.
func (s *scene) shows(mirror *call, content string) line {
	return s.newest(mirror, fmt.Sprintf("current, with %q", content), func(view line) bool {
		return view.Current && s.content(view) == content
	})
}

// outdated waits for a view that is not current.
func (s *scene) outdated(mirror *call) line {
	return s.newest(mirror, "not current", func(view line) bool { return !view.Current })
}

// states lists the index and content of the mirror's views so far, without repeats.
func (s *scene) states(mirror *call) string {
	var states []string
	for _, view := range mirror.received() {
		states = append(states, fmt.Sprint(view.Index, ":", s.content(view)))
	}
	return strings.Join(slices.Compact(states), ", ")
}

// A script answers all mirrors in place of the nodes. Each connection gets the script's text from its start, so an
// extra reconnection on a slow machine changes no state that the client sees.
type script struct {
	*scene
	*fault

	mu   sync.Mutex // guards what follows
	text string
	take int // counts the calls of restart
	sent int // how much of the text a connection has got
}

func (s *scene) script(parts ...string) *script {
	p := &script{scene: s}
	p.restart(parts...)
	p.fault = s.proxy.Inject(mirrors, p.serve)
	return p
}

// restart breaks the connections, and replaces the text.
func (p *script) restart(parts ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text = "retry: 1000\n\n" + strings.Join(parts, "")
	p.take++
	p.sent = 0
}

func (p *script) add(parts ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.text += strings.Join(parts, "")
}

// delivered waits until the whole text was sent, and a wrong client has had the time to react.
func (p *script) delivered() {
	poll.Eventually(p.TB, "the script is sent", func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.sent == len(p.text)
	})
	time.Sleep(reaction)
}

func (p *script) serve(x *exchange) {
	p.mu.Lock()
	take := p.take
	p.mu.Unlock()
	for sent := 0; x.Context().Err() == nil; time.Sleep(10 * time.Millisecond) {
		text, ok := p.after(take, sent)
		if !ok {
			faultproxy.Reset(x)
		}
		x.SendEvents(text)
		sent += len(text)
	}
}

// after returns the text that follows the first sent bytes. ok is false if the script was restarted since that take.
func (p *script) after(take, sent int) (text string, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if take != p.take {
		return "", false
	}
	p.sent = len(p.text)
	return p.text[sent:], true
}

// part is an event with these fields of a Changes document. It does not end its step.
func part(fields ...string) string {
	return "event: changes\ndata: {" + strings.Join(fields, ",") + "}\n\n"
}

// step is an event that ends a step.
func step(index int, fields ...string) string {
	last := part(append(fields, fmt.Sprintf(`"last":true,"index":%d`, index))...)
	return strings.TrimSuffix(last, "\n") + heartbeat(index)
}

func heartbeat(index int) string { return fmt.Sprintf("id: %d\n\n", index) }

func reset(cluster string) string { return fmt.Sprintf(`"reset":true,"cluster_id":%q`, cluster) }

// keysOf is the field that gives each of the keys the value "v" and this version.
func keysOf(version int, names ...string) string {
	var all []string
	for _, name := range names {
		all = append(all, fmt.Sprintf(`{"key":%q,"content_type":"","version":%d,"value_base64":"dg=="}`, name, version))
	}
	return `"keys":[` + strings.Join(all, ",") + "]"
}

// holdersOf is the field that adds holders to a lease.
func holdersOf(lease string, tokens ...int) string {
	var all []string
	for _, token := range tokens {
		all = append(all, fmt.Sprintf(`{"lease":%q,"token":%d,"holder":"h","metadata":{}}`, lease, token))
	}
	return `"holders":[` + strings.Join(all, ",") + "]"
}

// endOf is the field that removes a holder.
func endOf(lease string, token int) string {
	return fmt.Sprintf(`"ended":[{"lease":%q,"token":%d}]`, lease, token)
}
