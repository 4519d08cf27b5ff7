package httpapi

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cluster/backup"
	"fencepost/fsm"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// restorePatience is how long a node that forwards a restore waits for it.
const restorePatience = time.Hour

// backups has the handlers of /v1/snapshot.
type backups struct {
	node      Node
	service   *service.Service
	forwarder *forward.Forwarder
	log       hclog.Logger
}

// take answers with what this node has applied. Unless a stale backup is asked for, that includes
// every write that was acknowledged before.
func (bs backups) take(x *exchange) error {
	q := x.forwarding()
	if !x.query.stale {
		if done, err := bs.forwarder.IfCutOff(&x.w, q, true); done {
			return err
		}
	}
	if err := bs.checkReady(x.query.stale); err != nil {
		return err
	}
	if !x.query.stale {
		if err := bs.forwarder.CatchUp(q); err != nil {
			return err
		}
	}
	own, _ := bs.node.Read(x.r.Context(), true, func(*fsm.State) {}) // fails only on a removed node
	b, err := bs.node.Backup()
	if err != nil {
		return err
	}
	defer b.Close()
	x.note(service.Meta{Index: b.Index(), Stale: x.query.stale, Lag: max(own.Lag, x.status.LastContact)})
	h := x.w.Header()
	h["Content-Type"] = []string{wire.ContentTypeBackup}
	h["Content-Disposition"] = []string{fmt.Sprintf(`attachment; filename="fencepost-%d.backup"`, b.Index())}
	x.w.WriteHeader(http.StatusOK)
	x.w.began = time.Now()
	if x.r.Method == http.MethodHead {
		return nil
	}
	if _, err := b.WriteTo(&x.w); err != nil {
		bs.log.Debug("a backup was cut off", "request_id", x.id, "error", err)
		panic(http.ErrAbortHandler) // so that half a backup does not look whole
	}
	return nil
}

// checkReady refuses a backup of a node that may be behind, unless a stale one will do. After a restart, a node
// without a snapshot applies nothing until it hears a leader. Its backup would be empty, and look whole.
func (bs backups) checkReady(stale bool) error {
	err := bs.node.Ready()
	switch {
	case err == nil:
		return nil
	case bs.node.Status().Index == 0:
		return problem.New(wire.CodeNoLeader, "this node has applied nothing since its start ("+err.Error()+"), so its backup would be empty. "+
			"Start the other nodes. Only if the data of a majority is gone for good, follow docs/operations/recovery.md")
	case !stale:
		return problem.New(wire.CodeNoLeader, "this node may be far behind ("+err.Error()+"): ask another one, or start the nodes that are down. "+
			"With consistency=stale it gives what it has applied, which may lack acknowledged writes")
	}
	return nil
}

func (bs backups) saved(x *exchange) error {
	var q wire.BackupSavedRequest
	if err := document.Decode(x.body, &q); err != nil {
		return err
	}
	r, err := bs.service.BackupSaved(x.r.Context(), &x.caller, x.attempt(), q)
	return respond(x, r, err)
}

// restore verifies the body whole, on disk, before anything else happens.
func (bs backups) restore(x *exchange) error {
	key, err := bs.service.KeyAtLeader(x.attempt(), restorePatience)
	if err != nil {
		return err
	}
	x.madeKey = key.String()
	upload, digest := &uploadReader{r: x.r.Body}, service.NewDigest("POST "+x.r.URL.Path)
	spool, err := bs.node.Spool(upload, digest.Request(key))
	if err != nil {
		return notSpooled(x, err, upload.err)
	}
	defer func() {
		if err := spool.Close(); err != nil {
			bs.log.Warn("remove an uploaded backup", "error", err)
		}
	}()
	if err := x.caller.Recheck(); err != nil { // the upload may have taken hours
		return err
	}
	if err := x.caller.Admin(); err != nil {
		return err
	}
	digest = digest.Number(spool.Backup.Checksum).Number(spool.Backup.Header.Index).Number(x.query.above) // tokens afterwards are above the index (P1)
	done, err := bs.node.Restore(x.r.Context(), spool, cluster.RestoreOptions{
		Force: x.query.force, Above: x.query.above, ConfirmJump: x.query.confirmJump, Request: digest.Request(key),
	})
	if err != nil {
		return notRestored(x, err, key)
	}
	var renamed uint64
	if m := spool.Backup.Migration; m != nil {
		renamed = uint64(len(m.Renamed))
	}
	x.setIndex(done.Index)
	return x.ok(wire.Restored{
		Restored: true, Index: done.Index, ClusterID: done.ClusterID, BackupIndex: done.BackupIndex,
		Taken: time.UnixMilli(done.TakenUnixMS).UTC().Format(time.RFC3339Nano), Keys: done.Keys, DataBytes: done.DataBytes,
		RenamedKeys: renamed,
	}, 384)
}

// uploadReader remembers what an upload broke off with.
type uploadReader struct {
	r   io.Reader
	err error
}

func (u *uploadReader) Read(p []byte) (int, error) {
	n, err := u.r.Read(p)
	if err != nil && err != io.EOF {
		u.err = err
	}
	return n, err
}

// notSpooled refuses an upload of which there is no use.
func notSpooled(x *exchange, err, broken error) error {
	var large *backup.TooLargeError
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown): // another attempt's
		return closing(x, err)
	case errors.As(err, &large):
		p := problem.TooLarge("body", x.r.ContentLength, large.Limit)
		p.Detail += ": the backup is larger than --max-data-bytes allows, and nothing was changed"
		if large.DataBytes > 0 {
			p.Detail += fmt.Sprintf(". Every node needs --max-data-bytes %d or more", large.DataBytes)
		}
		return closing(x, p)
	case errors.Is(err, backup.ErrDiskFull):
		need := fmt.Sprintf("%d MiB", backup.DiskNeeded(uint64(max(x.r.ContentLength, 0)))>>20+1)
		if x.r.ContentLength < 0 {
			need += " plus twice the size of the backup"
		}
		return closing(x, problem.New(wire.CodeQuotaReached, fmt.Sprintf("%v: nothing was changed. Node %s needs %s free on the disk of its --data-dir", err, x.status.Name, need)))
	case broken != nil:
		return closing(x, brokenBody(broken))
	case errors.Is(err, fsm.ErrBadSnapshot):
		return problem.Invalid("body", "is not a whole backup, and nothing was changed: "+err.Error())
	}
	return problem.Of(err, false)
}

// notRestored is the error of a restore that did not happen, or perhaps did.
func notRestored(x *exchange, err error, key service.Key) error {
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown):
		return err
	case errors.Is(err, cluster.ErrForeignBackup):
		return problem.New(wire.CodeOtherCluster, err.Error()+"; force=true restores it nevertheless")
	case errors.Is(err, cluster.ErrKeyReused):
		return problem.New(wire.CodeKeyReused, err.Error())
	case errors.Is(err, cluster.ErrKeyExpired):
		return key.Expired()
	case errors.Is(err, fsm.ErrClockWrong):
		return &problem.Error{
			Code: wire.CodeInvalidRequest, Field: "clock",
			Detail: "on node " + x.status.Name + ", which leads, " + err.Error() + ". Set it and restore again: nothing was changed",
		}
	case errors.Is(err, fsm.ErrJumpUnconfirmed):
		return &problem.Error{Code: wire.CodeInvalidRequest, Field: wire.FieldConfirmJump, Detail: err.Error()}
	case errors.Is(err, fsm.ErrJumpTooFar) && x.query.above > 0:
		return problem.Invalid("above", "leaves no room: "+err.Error())
	case errors.Is(err, fsm.ErrJumpTooFar):
		return problem.Invalid("body", "cannot be restored: "+err.Error())
	case errors.Is(err, cluster.ErrRestoreRunning):
		return problem.New(wire.CodeTooManyRequests, err.Error())
	case errors.Is(err, cluster.ErrBrokenOff):
		code := wire.CodeNoLeader
		if errors.Is(err, cluster.ErrShuttingDown) {
			code = wire.CodeShuttingDown
		} else if errors.Is(err, cluster.ErrOverloaded) {
			code = wire.CodeOverloaded
		}
		return problem.New(code, err.Error())
	}
	return err
}
