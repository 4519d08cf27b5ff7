package endtoend

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// P1, P5: a cluster of real processes is backed up at a token about 100 and runs
// on to 200, which a resource outside remembers. Everything is destroyed. The backup
// is restored into a new cluster, through a follower, and once more: all new tokens
// are above 200 and differ, old holders are told restored, old tokens are refused on
// every key, and the resource takes the new holder at once.
func TestP1_P5_RestoreAfterEverythingIsLost(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	old := testtools.StartNodes(t, 3)
	var tokens []uint64
	for i := 0; len(tokens) == 0 || tokens[len(tokens)-1] < 200; i++ {
		token := old.API.Acquire(fmt.Sprint("job/", i), time.Minute)
		tokens = append(tokens, token)
		nodes.Expect(t, "write", old.API.Put("k", token, fmt.Sprint("value ", token), "Fencing-Open", "true"), 200, "", "")
		if _, err := os.Stat(file); err != nil && token >= 100 {
			var info backupInfo
			f := old.Follower()
			poll.Eventually(t, "the follower has the write", func() bool {
				return f.Do("GET", "/v1/kv/k?consistency=stale", "").Header.Get("Fencing-Token") == fmt.Sprint(token)
			})
			cli.JSON(t, &info, "snapshot", "save", file, "--endpoints", f.URL())
			if info.Keys != 1 || info.Index < token || info.NewestToken != token || info.FileBytes == 0 {
				t.Fatalf("%+v, after token %d", info, token)
			}
		}
	}
	old.Kill(old.Nodes...)
	for _, n := range old.Nodes {
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
	}
	resource := tokens[len(tokens)-1]

	c := testtools.StartNodes(t, 3)
	var info backupInfo
	cli.JSON(t, &info, "snapshot", "inspect", file)
	if code, _, stderr := cli.Run(t, "", "snapshot", "restore", file, "--yes", "--endpoints", c.Follower().URL()); code != cli.ExitRefused || !strings.Contains(stderr, "--force") {
		t.Fatalf("another cluster's backup without force: %d %s", code, stderr)
	}
	nodes.Expect(t, "read", c.API.Do("GET", "/v1/kv/k", ""), 404, "not_found", "")
	seen, floor := map[uint64]bool{}, uint64(0)
	for round, flags := range [][]string{{}, {"--above", "5000000000000000", "--confirm-jump"}} {
		var done wire.Restored
		cli.JSON(t, &done, append([]string{"snapshot", "restore", file, "--yes", "--force", "--endpoints", c.Follower().URL()}, flags...)...)
		if done.Index <= resource || done.Index <= floor || done.BackupIndex != info.Index || done.ClusterID != info.ClusterID {
			t.Fatalf("round %d: %+v of %+v, floor %d", round, done, info, floor)
		}
		floor = done.Index
		for i, token := range tokens {
			name := fmt.Sprint("job/", i)
			nodes.Expect(t, "renew", c.API.Do("POST", "/v1/leases/"+name+"/renew", fmt.Sprintf(`{"token":%d}`, token)), 409, "lease_lost", "restored")
			if i%20 == 0 {
				nodes.Expect(t, "write", c.API.Put("k", token, "old"), 412, "stale_token", "not_on_record")
				nodes.Expect(t, "write", c.API.Put("a/new/key", token, "old"), 412, "stale_token", "not_on_record")
			}
		}
		for i := range 5 {
			token := c.API.Acquire(fmt.Sprint("round/", round, "/", i), time.Minute)
			if token <= resource || token <= floor || seen[token] {
				t.Fatalf("round %d: token %d, the resource outside has %d, floor %d", round, token, resource, floor)
			}
			seen[token], resource = true, token
		}
		nodes.Expect(t, "write", c.API.Put("k", resource, "new"), 200, "", "")
	}
	if floor < 5_000_000_000_000_000 {
		t.Errorf("floor %d, --above was said", floor)
	}
	last := c.Nodes[0]
	c.Kill(last)
	code, dump, stderr := cli.Run(t, "", "debug", "log", "--data-dir", last.Dir, "-o", "json")
	entries, err := check.ReadEntries(strings.NewReader(dump))
	if code != cli.ExitDone || err != nil || entries[len(entries)-1].Index < floor {
		t.Fatalf("the log over two restores: %d %s %v", code, stderr, err)
	}
	c.Launch(last)
	c.AwaitReady(last)
}

// backupInfo is what these tests read of the output of 'snapshot save' and 'snapshot inspect'.
type backupInfo struct {
	ClusterID   string `json:"cluster_id"`
	Index, Keys uint64
	NewestToken uint64 `json:"newest_token"`
	FileBytes   int64  `json:"file_bytes"`
}

// A follower that lags behind a restore and a compaction is killed while it
// installs the snapshot, at a random moment, and started again: it always starts, and
// gets to the same contents. Each round begins with the same disk, which nobody cleans.
// FENCEPOST_TEST_INSTALLS sets how many rounds there are.
func TestP9_P14_KilledWhileItInstallsASnapshot(t *testing.T) {
	if testing.Short() {
		t.Skip("long: sends a large snapshot many times")
	}
	t.Parallel()
	rounds := 4
	if s := os.Getenv("FENCEPOST_TEST_INSTALLS"); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil {
			t.Fatal(err)
		}
		rounds = n
	}
	c := testtools.StartNodes(t, 3)
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--snapshot-entries", "400", "--trailing-entries", "256")
	}
	c.Kill(c.Nodes...)
	for _, n := range c.Nodes {
		c.Launch(n)
	}
	c.AwaitReady(c.Nodes...)
	token := c.API.Acquire("l", time.Hour)
	nodes.Expect(t, "write", c.API.Put("k", token, "v"), 200, "", "")
	behind := c.Follower()
	c.Kill(behind)
	file := filepath.Join(t.TempDir(), "backup")
	cli.JSON(t, new(backupInfo), "snapshot", "save", file, "--endpoints", c.Leader().URL())
	cli.JSON(t, new(wire.Restored), "snapshot", "restore", file, "--yes", "--endpoints", c.Leader().URL())
	token = c.API.Acquire("other", time.Hour)
	for i := range 60 {
		nodes.Expect(t, "write", c.API.Put(fmt.Sprint("large/", i), token, strings.Repeat(fmt.Sprint(i%10), 400<<10)), 200, "", "")
	}
	l := c.Leader()
	for i := range 1000 {
		nodes.Expect(t, "write", c.API.Put(fmt.Sprint("small/", i%50), token, "v"), 200, "", "")
	}
	poll.Eventually(t, "the leader has compacted its log", func() bool {
		all, _ := filepath.Glob(filepath.Join(l.Dir, "snapshots", "*-*-*"))
		return len(all) > 0
	})
	want := c.API.Do("GET", "/v1/kv?prefix=small/", "")
	lagging := filepath.Join(t.TempDir(), "lagging")
	if err := os.CopyFS(lagging, os.DirFS(behind.Dir)); err != nil {
		t.Fatal(err)
	}
	for round := range rounds {
		if err := os.RemoveAll(behind.Dir); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(behind.Dir, os.DirFS(lagging)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			c.Launch(behind)
			time.Sleep(time.Duration(rand.IntN(700)) * time.Millisecond) // where it is hit is left to chance
			if !behind.Running() {
				t.Fatalf("round %d: it has ended by itself", round)
			}
			c.Kill(behind)
		}
		c.Launch(behind)
		c.AwaitReady(behind)
		poll.Eventually(t, "it has what the others have", func() bool {
			a := behind.Do("GET", "/v1/kv?prefix=small/&consistency=stale", "")
			return a.Status == 200 && string(a.Raw) == string(want.Raw)
		})
		poll.Eventually(t, "no half snapshots are left (one may be on its way yet)", func() bool {
			left, _ := filepath.Glob(filepath.Join(behind.Dir, "snapshots", "*.tmp"))
			return len(left) == 0
		})
		c.Kill(behind)
	}
	c.Launch(behind)
	c.AwaitReady(c.Nodes...)
}

// lastBackup is a node's metric; -1 if it has none.
func lastBackup(c *nodes.TestCluster, n *nodes.Node) int64 {
	m := regexp.MustCompile(`(?m)^fencepost_last_backup_timestamp_seconds (\S+)$`).FindSubmatch(n.Do("GET", "/metrics", "").Raw)
	if m == nil {
		return -1
	}
	seconds, _ := strconv.ParseFloat(string(m[1]), 64)
	return int64(seconds)
}

// Only a stored backup counts, and then on every node, also after all have restarted.
func TestTheTimeOfTheLastBackupIsReplicated(t *testing.T) {
	if testing.Short() {
		t.Skip("long")
	}
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	at := "--endpoints=" + c.Follower().URL()
	if _, err := os.Stat("/dev/full"); err == nil {
		cli.Expect(t, cli.ExitRefused, "no space left", "snapshot", "save", "/dev/full", at)
	}
	cli.Expect(t, cli.ExitDone, "saved", "snapshot", "save", os.DevNull, at)
	c.API.Do("GET", "/v1/snapshot", "")
	c.API.Acquire("a", time.Hour)
	if got := lastBackup(c, c.Leader()); got != 0 {
		t.Fatalf("got %d before any backup was stored, want 0", got)
	}

	began := time.Now().Unix()
	cli.Expect(t, cli.ExitDone, "saved", "snapshot", "save", filepath.Join(t.TempDir(), "b"), at)
	var saved int64
	agree := func() bool {
		saved = max(saved, lastBackup(c, c.Nodes[0]))
		return saved >= began && !slices.ContainsFunc(c.Nodes, func(n *nodes.Node) bool { return lastBackup(c, n) != saved })
	}
	poll.Eventually(t, "all nodes show the backup", agree)
	if now := time.Now().Unix(); saved > now {
		t.Errorf("the backup is dated %d, and now is %d", saved, now)
	}
	c.Kill(c.Nodes...)
	for _, n := range c.Nodes {
		c.Launch(n)
	}
	poll.Eventually(t, "all nodes show the backup again", agree)
}
