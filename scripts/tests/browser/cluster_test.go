package browser_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// A cluster is real nodes, and plain requests to them.
type cluster struct {
	*nodes.TestCluster
	t *testing.T
}

func prepare(t *testing.T, config nodes.Config) *cluster {
	t.Helper()
	config.Program, config.Flags = testtools.Program(t), append(nodes.StableFlags(), config.Flags...)
	return &cluster{nodes.Prepare(t, config), t}
}

func start(t *testing.T, config nodes.Config) *cluster {
	t.Helper()
	c := prepare(t, config)
	c.StartAll()
	return c
}

func (c *cluster) addPrincipal(name string, flags ...string) string {
	c.t.Helper()
	token, err := c.AddPrincipal(name, flags...)
	if err != nil {
		c.t.Fatal(err)
	}
	return token
}

// An answer has the fields of all responses that these tests look at.
type answer struct {
	status      int
	raw         []byte
	Token       uint64
	Code        string
	Held        bool
	QueueLength int `json:"queue_length"`
}

func (a answer) String() string { return fmt.Sprintf("%d %s", a.status, a.raw) }

// mustDo repeats a request at one node after the other, until the status is below 500.
// It is the admin's, unless the header says otherwise.
func (c *cluster) mustDo(method, path, body string, header ...string) (a answer) {
	c.t.Helper()
	key, next := rand.Text(), 0
	poll.Eventually(c.t, method+" "+path+" is answered", func() bool {
		req, err := http.NewRequest(method, c.Nodes[next%len(c.Nodes)].URL()+path, strings.NewReader(body))
		if err != nil {
			c.t.Fatal(err)
		}
		next++
		req.Header.Set("Idempotency-Key", key)
		if c.Token != "" {
			req.Header.Set("Authorization", "Bearer "+c.Token)
		}
		for i := 0; i+1 < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		resp, err := (&http.Client{Timeout: 10 * time.Second}).Do(req)
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		a = answer{status: resp.StatusCode}
		a.raw, err = io.ReadAll(resp.Body)
		return err == nil && a.status < 500 && json.Unmarshal(a.raw, &a) == nil
	})
	return a
}

func (c *cluster) mustAcquire(name string, ttl time.Duration) uint64 {
	c.t.Helper()
	a := c.mustDo("POST", "/v1/leases/"+name+"/acquire", fmt.Sprintf(`{"holder":"test","ttl_ms":%d}`, ttl.Milliseconds()))
	if a.status != 200 || a.Token == 0 {
		c.t.Fatalf("acquire %s: %s", name, a)
	}
	return a.Token
}

func (c *cluster) put(key string, token uint64, value string, header ...string) answer {
	c.t.Helper()
	return c.mustDo("PUT", "/v1/kv/"+key, value, append(header, "Fencing-Token", fmt.Sprint(token))...)
}

func (c *cluster) release(name string, token uint64) {
	c.t.Helper()
	c.mustDo("POST", "/v1/leases/"+name+"/release", fmt.Sprintf(`{"token":%d}`, token))
}
