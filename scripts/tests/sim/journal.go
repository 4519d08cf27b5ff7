package sim

import (
	"errors"
	"math/rand/v2"
	"os"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"fencepost/cluster/datadir"
	"fencepost/cluster/storage"
)

const (
	sectorBytes = 512
	// firstAppendAt is where a new journal puts its first entries in a file.
	firstAppendAt = 4096
)

// A spoiler changes the pages of an append. At least the first used bytes belong to its record.
type spoiler func(pages []byte, used int)

func flipBit(r *rand.Rand) spoiler {
	return func(pages []byte, used int) { pages[r.IntN(used)] ^= 1 << r.IntN(8) }
}

// loseSectors leaves in some sectors what a new or a reused file had there.
func loseSectors(r *rand.Rand) spoiler {
	return func(pages []byte, _ int) {
		mask := byte(0xff * r.IntN(2))
		for sector := range slices.Chunk(pages, sectorBytes) {
			if r.IntN(3) > 0 {
				continue
			}
			for i := range sector {
				sector[i] = byte(r.Uint32()) & mask
			}
		}
	}
}

// throughJournal appends the data of entries to a real journal in a temporary directory, as the last
// append before a crash. It spoils that, and opens the journal as a node does. It returns the data
// that the journal then has, or why it refuses to open.
func throughJournal(entries []*raft.Log, spoil spoiler) (kept [][]byte, refusal, err error) {
	path, err := os.MkdirTemp("", "fencepost-sim-")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(path)
	options := storage.Options{
		Dir: &datadir.Dir{Path: path}, Identity: datadir.Identity{ID: "sim"}, SaveIdentity: func(datadir.Identity) error { return nil },
		Exit: func(string) {}, // the call that fails returns the reason
		Log:  hclog.NewNullLogger(), DiskFull: prometheus.NewGauge(prometheus.GaugeOpts{}),
	}
	if err := appendAndCrash(options, entries, spoil); err != nil {
		return nil, nil, err
	}
	store, refusal := storage.Open(options)
	if refusal != nil {
		return nil, refusal, nil
	}
	last, err := store.LastIndex()
	for i := uint64(1); i <= last && err == nil; i++ {
		var l raft.Log
		err = store.GetLog(i, &l)
		kept = append(kept, l.Data)
	}
	return kept, nil, errors.Join(err, store.Close())
}

func appendAndCrash(options storage.Options, entries []*raft.Log, spoil spoiler) error {
	var renumbered []*raft.Log
	used := 0
	for i, l := range entries {
		renumbered = append(renumbered, &raft.Log{Index: uint64(i + 1), Type: raft.LogNoop, Data: l.Data})
		used += len(l.Data) + 1
	}
	store, err := storage.Open(options)
	if err != nil {
		return err
	}
	if err := store.StoreLogs(renumbered); err != nil {
		return errors.Join(err, store.Close())
	}
	// With the page behind the append, where Close marks a clean stop: writing these back undoes that.
	pages := make([]byte, (used/firstAppendAt+3)*firstAppendAt)
	file, err := openAppended(options.Dir, pages)
	if err != nil {
		return errors.Join(err, store.Close())
	}
	defer file.Close()
	if err := store.Close(); err != nil {
		return err
	}
	spoil(pages, used)
	_, err = file.WriteAt(pages, firstAppendAt)
	return err
}

// openAppended opens the file that has taken a new journal's first append, and reads its pages.
func openAppended(dir *datadir.Dir, pages []byte) (*os.File, error) {
	for _, name := range []string{"raft.journal0", "raft.journal1"} {
		file, err := os.OpenFile(dir.File(name), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if _, err := file.ReadAt(pages, firstAppendAt); err != nil {
			return nil, errors.Join(err, file.Close())
		}
		if pages[0] != 0 {
			return file, nil
		}
		file.Close()
	}
	return nil, errors.New("the append is not where the simulator spoils the journal")
}
