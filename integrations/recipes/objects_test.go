package recipes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/xml"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/testtools"
)

// The recipe's surroundings.
var (
	c      *client.Client
	bucket *s3
)

// version is the key's, as last read; at first 0.
func publish(ctx context.Context, lease *client.Lease, version uint64, data []byte) error {
	name := fmt.Sprintf("report/%d-%s", lease.Token(), rand.Text())
	if err := bucket.Put(ctx, name, data); err != nil {
		return err
	}
	_, err := c.Put(ctx, "report", []byte(name), lease.Guard(client.Held).If(version))
	return err
}

func garbage(ctx context.Context, lease *client.Lease) ([]string, error) {
	key, err := c.Get(ctx, "report")
	if err != nil || key.Lease != lease.Name() {
		return nil, cmp.Or(err, client.ErrWrongLease)
	}
	names, err := bucket.List(ctx, "report/")
	return slices.DeleteFunc(names, func(name string) bool {
		var token uint64
		_, err := fmt.Sscanf(name, "report/%d-", &token)
		return err != nil || token >= lease.Token() || name == string(key.Value)
	}), err
}

func TestThePageShowsTheTestedCode(t *testing.T) {
	source, err := os.ReadFile("objects_test.go")
	must(t, err)
	if !bytes.Contains(source, []byte(shown(t, "Object storage", "go"))) {
		t.Error("the Go code of the page differs from objects_test.go")
	}
}

func TestObjectStorage(t *testing.T) {
	t.Parallel()
	bucket, c = startMinIO(t), trial.Start(t).Client
	ctx := t.Context()
	var token uint64
	takeOver := func() *client.Lease { // the former holder doesn't notice
		if token != 0 {
			_, err := c.Release(ctx, "reporter", token)
			must(t, err)
		}
		lease, err := c.Acquire(ctx, "reporter", client.TTL(time.Hour))
		must(t, err)
		token = lease.Token()
		return lease
	}
	read := func(want string) (version uint64) {
		t.Helper()
		key, err := c.Get(ctx, "report")
		must(t, err)
		if got, err := bucket.call(ctx, "GET", "/"+string(key.Value), nil); err != nil || string(got) != want {
			t.Fatalf("a reader got %q, %v; want %q", got, err, want)
		}
		return key.Version
	}
	collect := func(lease *client.Lease, want int) {
		t.Helper()
		names, err := garbage(ctx, lease)
		if err != nil || len(names) != want {
			t.Fatalf("the garbage is %v, %v; want %d objects", names, err, want)
		}
		for _, name := range names {
			_, err := bucket.call(ctx, "DELETE", "/"+name, nil)
			must(t, err)
		}
	}

	a := takeOver()
	must(t, bucket.Put(ctx, "report/README", nil))
	if _, err := garbage(ctx, a); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("without the key: got %v, want ErrNotFound", err)
	}
	must(t, publish(ctx, a, 0, []byte("first")))
	if err := publish(ctx, a, 0, []byte("delayed")); !errors.Is(err, client.ErrMismatch) {
		t.Errorf("with an old version: got %v, want ErrMismatch", err)
	}

	// A is paused between upload and publication. B collects that upload, but not the published one.
	var b *client.Lease
	bucket.afterPut = func() { b = takeOver(); collect(b, 2) }
	if err := publish(ctx, a, read("first"), []byte("late")); !errors.Is(err, client.ErrStale) {
		t.Errorf("a former holder got %v, want ErrStale", err)
	}

	// B is between upload and publication while it collects, and so does A.
	bucket.afterPut = func() { collect(a, 0); collect(b, 0) }
	must(t, publish(ctx, b, read("first"), []byte("second")))

	// B is paused between reading the key and listing, while C publishes.
	bucket.beforeList = func() { must(t, publish(ctx, takeOver(), read("second"), []byte("third"))) }
	collect(b, 1)
	read("third")

	other, err := c.Acquire(ctx, "another")
	must(t, err)
	if _, err := garbage(ctx, other); !errors.Is(err, client.ErrWrongLease) {
		t.Errorf("under another lease: got %v, want ErrWrongLease", err)
	}
	collect(takeOver(), 1)
	read("third")
	if left, err := bucket.List(ctx, "report/"); err != nil || len(left) != 2 || !slices.Contains(left, "report/README") {
		t.Errorf("left are %v, %v; want the report and the README", left, err)
	}
}

// An s3 is a bucket. curl signs the requests, which saves a large library. Each hook runs once.
type s3 struct {
	url, user            string
	afterPut, beforeList func()
}

func startMinIO(t *testing.T) *s3 {
	testtools.Need(t, "minio", "curl")
	address, password := fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0]), rand.Text()
	cmd := exec.Command("minio", "server", "--quiet", "--address", address, t.TempDir())
	cmd.Env = []string{"HOME=" + t.TempDir(), "MINIO_ROOT_USER=test", "MINIO_ROOT_PASSWORD=" + password, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off"}
	start(t, cmd)
	b := &s3{url: "http://" + address + "/reports", user: "test:" + password}
	trial.Eventually(t, "MinIO makes a bucket", func() bool {
		time.Sleep(100 * time.Millisecond)
		_, err := b.call(t.Context(), "PUT", "", nil)
		return err == nil
	})
	return b
}

func (b *s3) call(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "curl", "-q", "-sS", "--fail-with-body", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", b.user,
		"-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "Content-Type: application/octet-stream", "-X", method, "--data-binary", "@-", b.url+path)
	cmd.Stdin = bytes.NewReader(body)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", method, path, err, out)
	}
	return out, nil
}

func (b *s3) Put(ctx context.Context, name string, data []byte) error {
	defer runOnce(&b.afterPut)
	_, err := b.call(ctx, "PUT", "/"+name, data)
	return err
}

func (b *s3) List(ctx context.Context, prefix string) ([]string, error) {
	runOnce(&b.beforeList)
	out, err := b.call(ctx, "GET", "?list-type=2&prefix="+url.QueryEscape(prefix), nil)
	var list struct {
		Names []string `xml:"Contents>Key"`
	}
	err = cmp.Or(err, xml.Unmarshal(out, &list))
	return list.Names, err
}

func runOnce(hook *func()) {
	if f := *hook; f != nil {
		*hook = nil
		f()
	}
}
