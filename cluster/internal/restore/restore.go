// Package restore takes backups and restores them. A restore has three steps:
//   - Spool saves the uploaded backup in a temporary file, the spool, and verifies it.
//   - The leader stages the backup: it proposes the keys in chunks, and the state keeps them apart from the keys
//     that it serves.
//   - One last entry, the commit, replaces the served keys with the staged ones.
//
// Until the commit, clients see no change.
package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"fencepost/cluster/backup"
	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/internal/quota"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const (
	// chunkBytes is how much of a backup goes into one entry. A single key that is larger gets an entry of its
	// own.
	chunkBytes = 256 << 10
	// stagingTTL is how long the state keeps staged keys if no further chunk or commit arrives, as when the leader
	// fails.
	stagingTTL = time.Minute
	// chunkAttempts is how many times a chunk is proposed while the leader is overloaded.
	chunkAttempts = 30
	// restorePrincipal is the principal under which the state remembers all restores.
	restorePrincipal = ""
)

// These errors refuse a restore, in addition to *quota.QuotaError and the errors of any proposal. Nothing has changed
// then.
var (
	ErrRestoreRunning = errors.New("another restore is under way")
	ErrForeignBackup  = errors.New("the backup is another cluster's")
	ErrKeyReused      = errors.New("the Idempotency-Key belongs to the restore of another backup, or above another token")
	ErrKeyExpired     = errors.New("the Idempotency-Key has expired")
	// ErrBrokenOff means that a restore was interrupted before its commit. Chunks may be in the log, but no
	// client will see their keys. It is wrapped together with the cause, such as ErrNoLeader or ErrOverloaded.
	ErrBrokenOff = errors.New("the restore broke off before anything was replaced")
)

// Options are the options of Restore.
type Options struct {
	Force bool   // accept a backup of another cluster
	Above uint64 // all tokens after the restore will be greater than this
	// ConfirmJump allows the restore to raise the index so far that more than half of all possible tokens are
	// used up.
	ConfirmJump bool
	Request     *fsmpb.Request // identifies the request, so that a retry is applied once (P11); may be nil
}

// Restored describes a completed restore.
type Restored struct {
	Index       uint64 // the index of the commit entry, which is the new floor: all earlier tokens are refused
	ClusterID   string // the cluster from which the backup was taken
	BackupIndex uint64
	TakenUnixMS int64
	Keys        uint64 // the number of keys that have a value
	DataBytes   uint64
}

// Restorer takes backups of the stored keys, and restores them.
type Restorer struct {
	cfg      Config
	identity *lifecycle.Identity
	life     *lifecycle.Phase
	machine  *machine.Machine
	quotas   *quota.Quotas
	leader   Leader

	restoring oneRestore
	backups   chan struct{} // a semaphore, with one element for each backup that is being written
}

// Config holds the node's settings that this package needs.
type Config struct {
	Logger    hclog.Logger
	WallClock func() time.Time
	DiskFree  backup.FreeSpace // nil means to ask the file system
}

// Leader is what a restore needs of the node as leader.
type Leader interface {
	// IsReady reports whether the node leads, and has applied all entries of earlier terms.
	IsReady() bool
	// Propose takes a command through the log, and returns its outcome and the index of its entry. It modifies c.
	Propose(ctx context.Context, c *fsmpb.Command) (outcome *fsmpb.Outcome, index uint64, err error)
	// AskRoom asks another member for its Room. It returns nil, nil if a different node answers.
	AskRoom(ctx context.Context, member *fsmpb.Node) (*quota.Room, error)
}

// New returns the part of a node that takes and restores its backups.
func New(cfg Config, id *lifecycle.Identity, life *lifecycle.Phase, state *machine.Machine, quotas *quota.Quotas, leader Leader) *Restorer {
	return &Restorer{cfg: cfg, identity: id, life: life, machine: state, quotas: quotas, leader: leader, backups: make(chan struct{}, backupsAtOnce)}
}

// Restore replaces all stored keys with those of a verified backup. It is called on the leader. After any error
// other than ErrOutcomeUnknown, the old keys are still being served.
//
// The replacement is one entry on all nodes. That entry also makes the index jump above every token that was issued
// before, by this cluster or by the backup's (P1, P5). The jump's target depends on the wall clock, the backup's
// index and o.Above. All leases end. Nobody can acquire one of them until its former holders' TTL and grace would
// have passed.
func (rs *Restorer) Restore(ctx context.Context, spool *backup.Spool, o Options) (Restored, error) {
	end, err := rs.restoring.begin(ctx, rs.life.Closed, o.Request)
	if err != nil {
		return Restored{}, err
	}
	defer end()
	header := spool.Backup.Header
	result := Restored{ClusterID: header.ClusterId, BackupIndex: header.Index, TakenUnixMS: header.TakenUnixMs, Keys: spool.Backup.LiveKeys, DataBytes: header.DataBytes}
	// If mayRestore sets result.Index, an earlier attempt has already done the restore.
	if err := rs.mayRestore(ctx, spool, &o, &result); err != nil || result.Index != 0 {
		return result, err
	}
	stagingID := datadir.RandomHex(16)
	began := time.Now()
	rs.cfg.Logger.Info("restoring a backup", "staging", stagingID, "of_cluster", header.ClusterId, "at_index", header.Index, "keys", result.Keys, "bytes", header.DataBytes)
	if err := rs.stage(ctx, stagingID, spool); err != nil {
		rs.cfg.Logger.Warn("restore failed: nothing was replaced", "staging", stagingID, "error", err)
		return result, err
	}
	c := &fsmpb.RestoreCommit{
		Id: stagingID, Keys: header.Keys, Checksum: spool.Backup.Checksum, BackupIndex: header.Index,
		// SinceMs is the wall clock for the jump, in milliseconds since 2020.
		SinceMs: fsm.SinceJumpEpochMS(rs.cfg.WallClock().UnixMilli()), Above: o.Above, Request: o.Request,
	}
	rs.machine.View(func(s *fsm.State) { c.Base = s.Base() }) // the offset of public indexes before the jump
	outcome, index, err := rs.leader.Propose(ctx, &fsmpb.Command{Op: &fsmpb.Command_RestoreCommit{RestoreCommit: c}})
	if errors.Is(err, lifecycle.ErrOutcomeUnknown) {
		rs.cfg.Logger.Warn("restore outcome unknown", "staging", stagingID, "error", err)
		return result, err
	}
	if err == nil {
		err = commitError(outcome)
	}
	if err != nil {
		rs.cfg.Logger.Warn("restore refused: nothing was replaced", "staging", stagingID, "error", err)
		return result, err
	}
	result.Index = min(index, outcome.Index) // the outcome's index is lower if an earlier attempt did the restore
	rs.cfg.Logger.Info("restored a backup", "staging", stagingID, "floor", result.Index, "took", time.Since(began))
	return result, nil
}

// mayRestore returns the reason to refuse a restore, or nil. If an earlier attempt with the same idempotency key was
// already decided, it repeats that attempt's result instead: it returns its error, or nil, and sets result.Index to
// its index.
func (rs *Restorer) mayRestore(ctx context.Context, spool *backup.Spool, o *Options, result *Restored) error {
	mb := rs.life.Member()
	if mb == nil || !rs.leader.IsReady() {
		return lifecycle.ErrNoLeader
	}
	header := spool.Backup.Header
	var decided *fsmpb.Outcome
	var counts fsm.Counts
	var jumpError error // why the index can't make the jump; nil if it can
	rs.machine.View(func(st *fsm.State) {
		decided, counts = st.Decided(restorePrincipal, o.Request), st.Counts()
		jump := fsm.Jump{SinceMS: fsm.SinceJumpEpochMS(rs.cfg.WallClock().UnixMilli()), BackupIndex: header.Index, Above: o.Above, Confirmed: o.ConfirmJump}
		jumpError = jump.Check(st.Index())
	})
	if decided != nil { // checked first: a retry must learn the outcome even if it would now be refused
		result.Index = decided.Index
		return commitError(decided)
	}
	// Spool did not save the upload, because the state remembered this request at that time. The state has forgotten
	// it since, so there is neither an outcome to repeat nor a file to restore. ErrOverloaded tells the client that
	// it may retry, with a new upload.
	if !spool.Kept() {
		return fmt.Errorf("%w: %w: its key was known, and is no more", ErrBrokenOff, gate.ErrOverloaded)
	}
	if header.ClusterId != rs.identity.Get().ClusterID && !o.Force {
		return fmt.Errorf("%w, %s, and this is %s", ErrForeignBackup, header.ClusterId, rs.identity.Get().ClusterID)
	}
	if err := rs.quotas.CheckRestoreRequest(counts, o.Request); err != nil {
		return err
	}
	if jumpError != nil {
		return jumpError
	}
	return rs.checkRoom(ctx, mb, spool)
}

// stage proposes the backup's keys in chunks. id is a random name that ties the chunks to their commit. The state
// keeps the staged keys apart from the keys that it serves.
func (rs *Restorer) stage(ctx context.Context, id string, spool *backup.Spool) error {
	begin := &fsmpb.RestoreBegin{Id: id, BackupIndex: spool.Backup.Header.Index, TtlMs: uint64(stagingTTL.Milliseconds())}
	if err := rs.stageStep(ctx, &fsmpb.Command{Op: &fsmpb.Command_RestoreBegin{RestoreBegin: begin}}); err != nil {
		return err
	}
	chunk, size, sent := &fsmpb.RestoreChunk{Id: id}, 0, uint64(0) // size: bytes in chunk; sent: keys in earlier chunks
	flush := func() error {
		if len(chunk.Keys) == 0 {
			return nil
		}
		sent += uint64(len(chunk.Keys))
		err := rs.stageStep(ctx, &fsmpb.Command{Op: &fsmpb.Command_RestoreChunk{RestoreChunk: chunk}})
		chunk, size = &fsmpb.RestoreChunk{Id: id, First: sent}, 0
		return err
	}
	err := spool.Each(func(k *fsmpb.KeyRecord) error {
		keySize := proto.Size(k) + 8 // 8 allows for the key's protobuf tag and length
		if size+keySize > chunkBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		chunk.Keys, size = append(chunk.Keys, k), size+keySize
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// stageStep proposes one entry of a staging, and retries while the leader is overloaded. It never returns
// ErrOutcomeUnknown: whether or not the entry is applied, clients see no change.
func (rs *Restorer) stageStep(ctx context.Context, c *fsmpb.Command) error {
	for tries := 1; ; tries++ {
		outcome, _, err := rs.leader.Propose(ctx, proto.CloneOf(c)) // a clone, because Propose modifies the command
		switch {
		case errors.Is(err, gate.ErrOverloaded) && tries < chunkAttempts && await.Sleep(ctx, 10*time.Millisecond):
			continue
		case errors.Is(err, lifecycle.ErrOutcomeUnknown): // reported as ErrNoLeader, which the client may retry
			return fmt.Errorf("%w: %w: %v", ErrBrokenOff, lifecycle.ErrNoLeader, err)
		case err != nil:
			return fmt.Errorf("%w: %w", ErrBrokenOff, err)
		case outcome.Code != fsmpb.Code_CODE_OK: // another leader's restore has replaced this staging
			return fmt.Errorf("%w: %w: the staging was refused: %s %s", ErrBrokenOff, ErrRestoreRunning, outcome.Code, outcome.Field)
		}
		return nil
	}
}

// commitError returns the error for the outcome of a restore's commit, or nil if the commit succeeded.
func commitError(o *fsmpb.Outcome) error {
	switch {
	case o.Code == fsmpb.Code_CODE_OK:
		return nil
	case o.Code == fsmpb.Code_CODE_KEY_REUSED:
		return ErrKeyReused
	case o.Code == fsmpb.Code_CODE_KEY_EXPIRED:
		return ErrKeyExpired
	case o.Field == "above": // the field that the state machine names when it refuses the jump
		return fsm.ErrJumpTooFar
	}
	return fmt.Errorf("%w: %w: the commit was refused: %s %s", ErrBrokenOff, ErrRestoreRunning, o.Code, o.Field)
}

// Spool verifies an uploaded backup, and saves it in a temporary file (see backup.NewSpool). The file is in the
// data directory, whose disk is sized for it. The caller must Close the spool.
//
// id identifies the request by its idempotency key and URL path. If a restore with that key was already decided, the
// upload is verified but not saved. So a retry learns the outcome even if the restore has filled the disk.
//
// An upload is normally refused if it is too large, or the disk is full. But another attempt with the same
// idempotency key may be running here, or may have been decided during this upload. Spool then returns
// ErrOutcomeUnknown, because a refusal would wrongly suggest that nothing was restored (P10).
func (rs *Restorer) Spool(upload io.Reader, id *fsmpb.Request) (*backup.Spool, error) {
	if rs.knowsRestore(id) {
		return backup.VerifyOnly(upload)
	}
	dir := ""
	if rs.identity.Dir != nil {
		dir = rs.identity.Dir.Path
	}
	// An upload may be as large as the quota on data, plus a backup's overhead. 1<<62 keeps the sum from overflowing.
	s, err := backup.NewSpool(dir, int64(min(rs.quotas.MaxDataBytes(), 1<<62))+fsm.BackupOverheadBytes, upload, rs.cfg.DiskFree)
	_, tooLarge := errors.AsType[*backup.TooLargeError](err)
	noRoom := tooLarge || errors.Is(err, backup.ErrDiskFull)
	if noRoom && (rs.restoring.runs(id) || rs.knowsRestore(id)) {
		return nil, fmt.Errorf("%w: it is under way: %w", lifecycle.ErrOutcomeUnknown, err)
	}
	return s, err
}

// knowsRestore reports whether this node's state remembers the outcome of a restore with the idempotency key of
// id.
func (rs *Restorer) knowsRestore(id *fsmpb.Request) (known bool) {
	rs.machine.View(func(s *fsm.State) { known = s.Remembers(restorePrincipal, id) })
	return known
}
