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

// restoreTimeout is how long a node that forwards a restore waits for the leader's answer.
const restoreTimeout = time.Hour

// backups has the handlers of /v1/snapshot, which take and restore backups. These are not Raft snapshots.
type backups struct {
	node      Node
	service   *service.Service
	forwarder *forward.Forwarder
	log       hclog.Logger
}

// take answers with a backup of the state that this node has applied. Unless the client accepts a stale backup, the
// node first catches up with the leader, so that the backup has every write that was acknowledged before the request.
func (bs backups) take(x *exchange) error {
	request := x.forwarding()
	if !x.query.stale {
		// A node that is cut off from the leader can't catch up, so it tries to forward the request through a peer.
		if handled, err := bs.forwarder.ForwardIfCutOff(&x.w, request); handled {
			return err
		}
	}
	if err := bs.checkReady(x.query.stale); err != nil {
		return err
	}
	if !x.query.stale {
		if err := bs.forwarder.CatchUp(request); err != nil {
			return err
		}
	}
	// This read only gets the node's lag, which is how old its data may be. It fails only if the node was removed from
	// its cluster, or a recovery has replaced that cluster.
	readInfo, _ := bs.node.Read(x.r.Context(), service.StaleRead, func(*fsm.State) {})
	b, err := bs.node.Backup()
	if err != nil {
		return err
	}
	defer b.Close()
	// The reported lag is at least the time since this node last heard from the leader (LastContact).
	x.applyMeta(service.Meta{Index: b.Index(), Stale: x.query.stale, Lag: max(readInfo.Lag, x.status.LastContact)})
	h := x.w.Header()
	h["Content-Type"] = []string{wire.ContentTypeBackup}
	h["Content-Disposition"] = []string{fmt.Sprintf(`attachment; filename="fencepost-%d.backup"`, b.Index())}
	x.w.WriteHeader(http.StatusOK)
	x.w.began = time.Now() // the metrics time the request up to here, without the download
	if x.r.Method == http.MethodHead {
		return nil
	}
	if _, err := b.WriteTo(&x.w); err != nil {
		bs.log.Debug("a backup was cut off", "request_id", x.id, "error", err)
		panic(http.ErrAbortHandler) // so that a partial backup doesn't look complete
	}
	return nil
}

// checkReady decides whether this node may give a backup. A node that is ready may. A node that is not ready may be far
// behind, so the client must accept a stale backup, and the node must have applied at least one entry.
//
// The last rule matters after a restart. A node without a Raft snapshot then applies nothing until it hears from a
// leader, and its backup would be empty but look complete.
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

// saved records a client's report that it has stored a backup.
func (bs backups) saved(x *exchange) error {
	var q wire.BackupSavedRequest
	if err := document.Decode(x.body, &q); err != nil {
		return err
	}
	r, err := bs.service.BackupSaved(x.r.Context(), &x.caller, x.attempt(), q)
	return respond(x, r, err)
}

// restore replaces the cluster's keys with those of the uploaded backup. Before it changes anything, it spools the
// upload (copies it to a temporary file) and verifies all of it.
func (bs backups) restore(x *exchange) error {
	// key is the request's idempotency key, which is generated here if the client sent none. On a follower,
	// KeyAtLeader returns the error that makes ServeHTTP forward the request.
	key, err := bs.service.KeyAtLeader(x.attempt(), restoreTimeout)
	if err != nil {
		return err
	}
	x.generatedKey = key.String()
	// The digest is a hash of the request, by which the cluster tells a retry from a different request with the same
	// idempotency key. digest.Request combines it with that key. So far, it covers only the method and the path.
	upload, digest := &uploadReader{r: x.r.Body}, service.NewDigest("POST "+x.r.URL.Path)
	spool, err := bs.node.Spool(upload, digest.Request(key))
	if err != nil {
		return spoolError(x, err, upload.err)
	}
	defer func() {
		if err := spool.Close(); err != nil {
			bs.log.Warn("remove an uploaded backup", "error", err)
		}
	}()
	// The upload may have taken hours, so check the credentials and the permission again.
	if err := x.caller.Recheck(); err != nil {
		return err
	}
	if err := x.caller.RequireAdmin(); err != nil {
		return err
	}
	// Add the backup's checksum to the digest. Also add the backup's index and the query parameter "above", because
	// all tokens after the restore must be greater than those two numbers (P1).
	digest = digest.Number(spool.Backup.Checksum).Number(spool.Backup.Header.Index).Number(x.query.above)
	// Force accepts a backup of another cluster. ConfirmJump allows the restore to raise the tokens so far that more
	// than half of all possible ones are used up.
	restored, err := bs.node.Restore(x.r.Context(), spool, cluster.RestoreOptions{
		Force: x.query.force, Above: x.query.above, ConfirmJump: x.query.confirmJump, Request: digest.Request(key),
	})
	if err != nil {
		return restoreError(x, err, key)
	}
	// An old backup may have keys whose names are no longer valid. Its Migration lists how they were renamed.
	var renamed uint64
	if m := spool.Backup.Migration; m != nil {
		renamed = uint64(len(m.Renamed))
	}
	x.setIndex(restored.Index)
	return x.ok(wire.Restored{
		Restored: true, Index: restored.Index, ClusterID: restored.ClusterID, BackupIndex: restored.BackupIndex,
		Taken: time.UnixMilli(restored.TakenUnixMS).UTC().Format(time.RFC3339Nano), Keys: restored.Keys, DataBytes: restored.DataBytes,
		RenamedKeys: renamed,
	}, usualAnswerBytes)
}

// uploadReader records the error that interrupted an upload, to tell it from the other errors of Spool.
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

// spoolError converts an error of Node.Spool to the error for the client. readErr is the error from reading the
// upload, if there was one. Where a part of the upload may still be unread, closeIfRefused has the connection closed
// after the answer.
func spoolError(x *exchange, err, readErr error) error {
	var large *backup.TooLargeError
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown): // another attempt with this idempotency key may have restored
		return closeIfRefused(x, err)
	case errors.As(err, &large):
		p := problem.TooLarge("body", x.r.ContentLength, large.Limit)
		p.Detail += ": the backup is larger than --max-data-bytes allows, and nothing was changed"
		if large.DataBytes > 0 {
			p.Detail += fmt.Sprintf(". Every node needs --max-data-bytes %d or more", large.DataBytes)
		}
		return closeIfRefused(x, p)
	case errors.Is(err, backup.ErrDiskFull):
		// The disk space that the restore needs, rounded up to MiB. If the upload's length is unknown (-1), this is only
		// the fixed reserve.
		need := fmt.Sprintf("%d MiB", backup.DiskNeeded(uint64(max(x.r.ContentLength, 0)))>>20+1)
		if x.r.ContentLength < 0 {
			need += " plus twice the size of the backup"
		}
		return closeIfRefused(x, problem.New(wire.CodeQuotaReached, fmt.Sprintf("%v: nothing was changed. Node %s needs %s free on the disk of its --data-dir", err, x.status.Name, need)))
	case readErr != nil:
		return closeIfRefused(x, brokenBody(readErr))
	case errors.Is(err, fsm.ErrBadSnapshot): // the upload is damaged, or is no backup
		return problem.Invalid("body", "is not a whole backup, and nothing was changed: "+err.Error())
	}
	return problem.Of(err, problem.NotMutation)
}

// restoreError converts an error of Node.Restore to the error for the client. After cluster.ErrOutcomeUnknown, the
// restore may have happened.
//
// The jump that some errors mention is the step by which a restore raises the index, so that new tokens are greater
// than all earlier ones.
func restoreError(x *exchange, err error, key service.IdempotencyKey) error {
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown):
		return err
	case errors.Is(err, cluster.ErrForeignBackup):
		return problem.New(wire.CodeOtherCluster, problem.Excerpt(err.Error(), problem.MaxEcho)+"; force=true restores it nevertheless")
	case errors.Is(err, cluster.ErrKeyReused):
		return problem.New(wire.CodeKeyReused, err.Error()+": make a new one for this request")
	case errors.Is(err, cluster.ErrKeyExpired):
		return key.Expired()
	case errors.Is(err, fsm.ErrClockWrong): // the jump depends on the wall clock, which is too far ahead
		return &problem.Error{
			Code: wire.CodeInvalidRequest, Field: "clock",
			Detail: "on node " + x.status.Name + ", which leads, " + err.Error() + ". Set it and restore again: nothing was changed",
		}
	case errors.Is(err, fsm.ErrIndexAhead):
		return &problem.Error{Code: wire.CodeInvalidRequest, Field: "above", Detail: "on node " + x.status.Name + ", which leads, " + err.Error()}
	case errors.Is(err, fsm.ErrJumpUnconfirmed):
		return &problem.Error{Code: wire.CodeInvalidRequest, Field: wire.FieldConfirmJump, Detail: err.Error()}
	case errors.Is(err, fsm.ErrJumpTooFar) && x.query.above > 0: // too few tokens would be left; blame the parameter
		return problem.Invalid("above", "leaves no room: "+err.Error())
	case errors.Is(err, fsm.ErrJumpTooFar):
		return problem.Invalid("body", "cannot be restored: "+err.Error())
	case errors.Is(err, cluster.ErrRestoreRunning):
		return problem.New(wire.CodeTooManyRequests, err.Error())
	case errors.Is(err, cluster.ErrBrokenOff): // the restore was interrupted, and changed nothing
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
