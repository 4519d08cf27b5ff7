package storage

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// openBolt opens a file for writing, as a node does. But it flushes nothing, and takes the same pages
// in every run.
func openBolt(path string) (bolt *raftboltdb.BoltStore, err error) {
	options := &bbolt.Options{NoSync: true, NoFreelistSync: true}
	err = catchPanic(func() (err error) {
		bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, NoSync: true, BoltOptions: options})
		return err
	})
	return bolt, err
}

// madeSettings makes a raft.db that has these values, written in the order of the keys.
func madeSettings(t *testing.T, keys []string, values map[string][]byte) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "raft.db")
	bolt, err := openBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	defer bolt.Close()
	for _, key := range keys {
		if err := setValue(bolt, []byte(key), values[key]); err != nil {
			t.Fatal(err)
		}
	}
	return path
}

// structurePlaces are the bytes that say where the values are: those of the pages in use, without
// the values and the zeros that follow them. branches is how many of these pages are branches.
func structurePlaces(t *testing.T, path string, whole []byte) (places []int, branches int) {
	t.Helper()
	inValue := make(map[int]bool)
	for _, at := range valuePlaces(t, path, settingsBucket) {
		inValue[at] = true
	}
	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true, PreLoadFreelist: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	tx, err := db.Begin(false)
	if err != nil {
		t.Fatal(err)
	}
	defer tx.Rollback()
	size := os.Getpagesize()
	for id := 2; int64(id*size) < tx.Size(); id++ {
		page, err := tx.Page(id)
		if err != nil {
			t.Fatal(err)
		}
		if page.Type == "free" {
			continue
		}
		if page.Type == "branch" {
			branches++
		}
		first := id * size
		id += page.OverflowCount
		used := bytes.TrimRight(whole[first:(id+1)*size], "\x00")
		end := first + len(used) + boltPageHead // an empty bucket ends in zeros
		for at := first; at < end; at++ {
			if !inValue[at] {
				places = append(places, at)
			}
		}
	}
	return places, branches
}

// lostSetting says how a file has lost a value without an error, or is damaged by the next writes.
// A value that differs from its checksum is no such loss, and nor is that of the owner: a node refuses both.
func lostSetting(path string, values map[string][]byte) error {
	bolt, err := openBolt(path)
	if err != nil {
		return err
	}
	defer bolt.Close()
	if _, err := getValue(bolt, logOwnerKey); err != nil {
		return nil
	}
	for key, want := range values {
		got, err := getValue(bolt, []byte(key))
		if err != nil && strings.Contains(err.Error(), "differs from its checksum") {
			continue
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s is %x, %v", key, got, err)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := setValue(bolt, []byte(key), values[key]); err != nil {
			return err
		}
	}
	return checkPages(path)
}

// Each bit of raft.db's structure flips in turn. What checkPages lets through, bbolt must open
// without a panic, and with all of its values.
func TestP9_EveryFlippedBitInTheStructureOfRaftDB(t *testing.T) {
	neverVoted := []string{string(logOwnerKey), termKey, string(journalListKey)}
	page := os.Getpagesize()
	for name, c := range map[string]struct {
		keys      []string
		listBytes int
		ownPages  bool // else the settings are in the root page
		branches  int
	}{
		"a node that has not voted": {keys: neverVoted, listBytes: 2 * listItemBytes},
		"a node that has voted":     {keys: settingKeys(), listBytes: 2 * listItemBytes},
		"a list that needs a page":  {keys: settingKeys(), listBytes: page / 2, ownPages: true},
		"a list that needs several": {keys: settingKeys(), listBytes: page + page/2, ownPages: true, branches: 1},
	} {
		t.Run(name, func(t *testing.T) {
			values := make(map[string][]byte)
			for _, key := range c.keys {
				values[key] = []byte("of " + key)
			}
			values[string(journalListKey)] = bytes.Repeat([]byte{7}, c.listBytes)
			path := madeSettings(t, c.keys, values)
			if err := checkPages(path); err != nil {
				t.Fatalf("it is whole: %v", err)
			}
			whole, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			places, branches := structurePlaces(t, path, whole)
			if branches != c.branches {
				t.Fatalf("it has %d branch pages, want %d", branches, c.branches)
			}
			if c.ownPages { // the gap that checkPages describes: their page number follows the bucket's name
				places = slices.DeleteFunc(places, func(at int) bool {
					return bytes.HasSuffix(whole[:at], []byte(settingsBucket))
				})
			}
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			refused := 0
			for flip := range 8 * len(places) {
				at, bit := places[flip/8], flip%8
				if testing.Short() && bit != at%8 {
					continue
				}
				spoiled := slices.Clone(whole)
				spoiled[at] ^= 1 << bit
				if _, err := file.WriteAt(spoiled, 0); err != nil {
					t.Fatal(err)
				}
				if checkPages(path) != nil {
					refused++
					continue
				}
				if err := lostSetting(path, values); err != nil {
					t.Fatalf("bit %d of byte %d in page %d: %v", bit, at%page, at/page, err)
				}
			}
			t.Logf("%d of %d flips refused", refused, 8*len(places))
			if refused == 0 {
				t.Error("no flip was found out")
			}
		})
	}
}

// One flipped bit in the number of settings hides the last one, which is the list of the journal's
// files. Without that list, a node would remove them, and a recovery would ignore them.
func TestP9_AHiddenListLosesNoJournal(t *testing.T) {
	dir := killedDir(t)
	path := filepath.Join(dir, "raft.db")
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want, err := stored(dir)
	if err != nil {
		t.Fatal(err)
	}
	// The kind and the count of the settings' page. Pages that are no longer in use have it as well.
	spoiled := bytes.ReplaceAll(whole, []byte{boltLeaf, 0, 5, 0}, []byte{boltLeaf, 0, 4, 0})
	if err := os.WriteFile(path, spoiled, 0o600); err != nil {
		t.Fatal(err)
	}

	if got, err := stored(dir); err == nil || !strings.Contains(err.Error(), "raft.db is damaged") {
		t.Errorf("a reader got %q, %v", got, err)
	}
	s, err := openDir(t, dir, "n1")
	if err == nil {
		s.Close()
		t.Fatal("the node started")
	}
	if !strings.Contains(err.Error(), "raft.db is damaged") {
		t.Errorf("the node got %v", err)
	}

	if err := os.WriteFile(path, whole, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := stored(dir); err != nil || got != want {
		t.Errorf("with the bit put back, the directory has %q, %v; want %q", got, err, want)
	}
}

// A recovery is the last resort, so it reads past damage that hides no setting.
func TestAReaderIgnoresDamageThatHidesNothing(t *testing.T) {
	dir := killedDir(t)
	want, err := stored(dir)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "raft.db")
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	unused := slices.Concat([]byte("logs"), make([]byte, boltBucketHead+8)) // the kind of its page follows
	b = bytes.ReplaceAll(b, slices.Concat(unused, []byte{boltLeaf}), slices.Concat(unused, []byte{0}))
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	if checkPages(path) == nil {
		t.Fatal("it is not damaged")
	}
	if got, err := stored(dir); err != nil || got != want {
		t.Errorf("a reader got %q, %v; want %q", got, err, want)
	}
}

// The only survivor may have a damaged meta page. A node refuses it, but a recovery still can read it.
func TestAReaderTakesTheMetaPageThatIsWhole(t *testing.T) {
	original := madeLog(t, nil, 0, 0, 0) // it has not voted, so a reader looks for hidden settings
	want, err := stored(original)
	if err != nil {
		t.Fatal(err)
	}
	mustOpen(t, original).Close() // its last transaction changes nothing, so either page will do
	for id := range 2 {
		dir := copied(t, original)
		path := filepath.Join(dir, "raft.db")
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		b[id*os.Getpagesize()+boltPageHead+20] ^= 1
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := checkPages(path); !errors.Is(err, errOneMetaPage) {
			t.Errorf("meta page %d: the check says %v", id, err)
		}
		if got, err := stored(dir); err != nil || got != want {
			t.Errorf("meta page %d: a reader got %q, %v; want %q", id, got, err, want)
		}
	}
}

// People copy a data directory to read it elsewhere, where memory may have pages of another size.
func TestPagesOfAnotherSizeAreNoDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "raft.db")
	options := &bbolt.Options{PageSize: 4 * os.Getpagesize(), NoFreelistSync: true}
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
	if err != nil {
		t.Fatal(err)
	}
	err = setValue(bolt, logOwnerKey, []byte("id-n1"))
	if err := errors.Join(err, bolt.Close()); err != nil {
		t.Fatal(err)
	}
	if err := checkPages(path); err != nil {
		t.Error(err)
	}
}

func TestP9_TheTreeOfTheNewerMetaPageIsChecked(t *testing.T) {
	size := int64(os.Getpagesize())
	for _, keys := range [][]string{settingKeys(), settingKeys()[1:]} { // the meta pages take turns
		b, err := os.ReadFile(madeSettings(t, keys, nil))
		must(t, err)
		file := bytes.NewReader(b)
		newer, _ := readMeta(file, 0, size)
		if second, _ := readMeta(file, 1, size); second.txid > newer.txid {
			newer = second
		}
		b[int64(newer.root)*size] ^= 1
		wantError(t, walkPages(file, file.Size()), "is none, or another")

		b[int64(newer.root)*size] ^= 1
		b[size+boltPageHead] ^= 1
		wantError(t, walkPages(file, file.Size()), errOneMetaPage.Error())
	}
}

func TestP9_ImpossiblePagesAreRefused(t *testing.T) {
	const size = boltPageHead
	file := make([]byte, 3*size) // page 2 is an empty leaf
	file[2*size] = 2
	file[2*size+8] = boltLeaf
	walk := func() *pageWalk {
		return &pageWalk{f: bytes.NewReader(file), pageSize: size, pagesInUse: 3, visited: make([]bool, 3)}
	}
	twice := walk()
	must(t, twice.checkTree(&bucketWalk{}, 2, 0))
	wantError(t, twice.checkTree(&bucketWalk{}, 2, 0), "in use twice")
	wantError(t, walk().checkTree(&bucketWalk{}, 0, 0), "refers to page")
	wantError(t, walk().checkTree(&bucketWalk{}, 3, 0), "refers to page")
	wantError(t, walk().checkTree(&bucketWalk{}, 2, maxBoltDepth+1), "deeper")
	wantError(t, walk().checkTree(&bucketWalk{isSettings: true}, 2, 0), "lost its settings")
	wantError(t, walk().checkElements(&bucketWalk{}, []element{{key: []byte("k"), flags: boltBucketLeaf}}, 0), "wrong kind")

	bucket := func(root, kind byte, length int) error {
		value := make([]byte, 64)
		value[0] = root
		value[boltBucketHead+8] = kind
		return walk().checkBucket("b", value[:length], 0)
	}
	const whole = boltBucketHead + boltPageHead
	must(t, bucket(0, boltLeaf, whole))
	wantError(t, bucket(0, boltLeaf, boltBucketHead-1), "cut off")
	wantError(t, bucket(0, boltLeaf, boltBucketHead), "cut off")
	wantError(t, bucket(0, boltLeaf, whole+1), "its elements take")
	wantError(t, bucket(0, boltBranch, whole), "has pages")
	wantError(t, bucket(2, boltLeaf, whole), "has pages")
}
