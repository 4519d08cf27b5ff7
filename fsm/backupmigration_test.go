package fsm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"fencepost/fsm/fsmpb"
)

func backupFixture(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile("../testdata/backups/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// restoreIntoNewState applies the three steps of a restore.
func restoreIntoNewState(file []byte) (*State, *Backup, error) {
	var keys []*fsmpb.KeyRecord
	b, err := ReadBackup(bytes.NewReader(file), func(k *fsmpb.KeyRecord) error { keys = append(keys, k); return nil })
	if err != nil {
		return nil, nil, err
	}
	s := New()
	s.restoreBegin(beginOf("r", b).GetRestoreBegin())
	s.restoreChunk(chunkOf("r", 0, keys...).GetRestoreChunk())
	if o := s.restoreCommit(commitOf("r", b, 0).GetRestoreCommit()); o.Code != done || s.dataBytes != b.Header.DataBytes {
		return nil, nil, fmt.Errorf("commit: %v, with %d of %d bytes", o, s.dataBytes, b.Header.DataBytes)
	}
	return s, b, nil
}

func TestP14_BackupFromBeforeOwnersRestoresWhole(t *testing.T) {
	s, b, err := restoreIntoNewState(backupFixture(t, "2ad92b1.fp"))
	if err != nil {
		t.Fatal(err)
	}
	renamed := []Rename{{" leading", "_leading"}, {"trailing ", "trailing__"}}
	if b.Migration == nil || !slices.Equal(b.Migration.Renamed, renamed) {
		t.Errorf("got %+v, want %v", b.Migration, renamed)
	}
	var listed struct {
		Keys []struct {
			Key                       string
			Value                     []byte `json:"value_base64"`
			ContentType               string `json:"content_type"`
			Version, Token, Watermark uint64
		}
	}
	if err := json.Unmarshal(backupFixture(t, "2ad92b1.json"), &listed); err != nil || s.keys.Len() != len(listed.Keys)+2 {
		t.Fatalf("%d keys were restored, and %d listed: %v", s.keys.Len(), len(listed.Keys), err)
	}
	if b.LiveKeys != uint64(len(listed.Keys)) {
		t.Errorf("got %d keys with a value, want %d", b.LiveKeys, len(listed.Keys))
	}
	for _, k := range listed.Keys {
		if i := slices.IndexFunc(renamed, func(r Rename) bool { return r.From == k.Key }); i >= 0 {
			k.Key = renamed[i].To
		}
		want := &Key{Key: k.Key, Present: true, Value: k.Value, ContentType: k.ContentType, Version: k.Version, Token: k.Token, Watermark: k.Watermark}
		if got, _ := s.keys.Get(k.Key); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
	for _, name := range []string{"deleted", "only-fenced"} {
		if k, ok := s.keys.Get(name); !ok || k.Present || k.Watermark == 0 {
			t.Errorf("%s is %+v, want a watermark without a value", name, k)
		}
	}
}

func TestP14_DamagedBackupFromBeforeOwnersIsRefused(t *testing.T) {
	file := backupFixture(t, "2ad92b1.fp")
	for i := range file {
		flipped := bytes.Clone(file)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, file[:i]} {
			if _, err := ReadBackup(bytes.NewReader(damaged), nil); !errors.Is(err, ErrBadSnapshot) {
				t.Fatalf("damage at byte %d: got %v, want ErrBadSnapshot", i, err)
			}
		}
	}
}

// backupWithDigest is a backup of keys whose values are their names.
func backupWithDigest(t *testing.T, digest func(*Key) uint64, lease string, names ...string) []byte {
	h := &fsmpb.BackupHeader{Version: 1, ClusterId: "c", Index: 10, Keys: uint64(len(names))}
	records, trailer := []*fsmpb.Record{{Record: &fsmpb.Record_Backup{Backup: h}}}, &fsmpb.Trailer{Records: h.Keys + 1}
	for _, name := range slices.Sorted(slices.Values(names)) {
		k := &fsmpb.KeyRecord{Key: name, Present: true, Value: []byte(name), Version: 2, Token: 1, Watermark: 1, Lease: lease}
		h.DataBytes += keyFromProto(k).bytes()
		trailer.Digest += digest(keyFromProto(k))
		records = append(records, &fsmpb.Record{Record: &fsmpb.Record_Key{Key: k}})
	}
	return sealedAs(t, backupMagic, append(records, &fsmpb.Record{Record: &fsmpb.Record_Trailer{Trailer: trailer}})...)
}

func TestRenamingLosesNoKeyAndMovesNoValidOne(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		names := rapid.SliceOfNDistinct(rapid.StringMatching(`[ _Aa]{1,3}`), 1, 40, rapid.ID).Draw(r, "names")
		s, b, err := restoreIntoNewState(backupWithDigest(t, (*Key).ownerlessDigest, "", names...))
		if err != nil {
			r.Fatal(err)
		}
		got, want := map[string]string{}, map[string]string{}
		s.keys.Scan(func(name string, k *Key) bool { got[string(k.Value)] = name; return true })
		for _, one := range b.Migration.Renamed {
			want[one.From] = one.To
		}
		for _, name := range names {
			if nameOK(name) {
				want[name] = name
			}
		}
		if len(got) != len(names) || !reflect.DeepEqual(got, want) {
			r.Fatalf("got %q, want %q", got, want)
		}
	})
}

func TestOnlyBackupsFromBeforeOwnersAreMigrated(t *testing.T) {
	if _, b, err := restoreIntoNewState(backupWithDigest(t, (*Key).digest, "", "open")); err != nil || b.Migration != nil {
		t.Errorf("a current backup of open keys: %+v, %v", b, err)
	}
	for what, file := range map[string][]byte{
		"a space with the current digest": backupWithDigest(t, (*Key).digest, "", " k"),
		"an owner with the former digest": backupWithDigest(t, (*Key).ownerlessDigest, "lease", "k"),
		"a name that was never valid":     backupWithDigest(t, (*Key).ownerlessDigest, "", " a//b"),
		"neither digest":                  backupWithDigest(t, func(*Key) uint64 { return 1 }, "", "k"),
	} {
		if _, err := ReadBackup(bytes.NewReader(file), nil); !errors.Is(err, ErrBadSnapshot) {
			t.Errorf("%s: got %v, want ErrBadSnapshot", what, err)
		}
	}
}

func TestRenamingHasAMemoryLimit(t *testing.T) {
	value := make([]byte, 1<<20)
	rename := func(format string) (err error) {
		r := renamer{emit: func(*fsmpb.KeyRecord) error { return nil }}
		for i := 0; i <= maxRenameBytes/len(value) && err == nil; i++ {
			err = r.add(&fsmpb.KeyRecord{Key: fmt.Sprintf(format, i), Value: value})
		}
		return err
	}
	if err := rename(" %03d"); err == nil || !strings.Contains(err.Error(), "rename them with") {
		t.Errorf("keys that all have to wait: got %v, want advice", err)
	}
	if err := rename("%03d "); err != nil {
		t.Errorf("keys that keep their places: %v", err)
	}
}
