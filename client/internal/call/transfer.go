package call

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// This file has the transfers: requests whose body or response may have any size and take any time. Open and Download
// receive a watch's events or a backup, and Restore uploads a backup.
//
// An attempt's verdict is Answered (a success), Refused (no attempt was applied), Rejected (this attempt was not
// applied; don't retry), Unavailable (it was not applied; retry) or Unknown (it may have been applied; retry). The
// methods whose names begin with "judge" choose the verdict of a failure, and tell c.Nodes whether the node has worked.

// maxDocumentBytes limits what is read of a transfer's refusal, or of the answer to a restore.
const maxDocumentBytes = 1 << 20

// A Format describes how a node's response to a transfer begins, to distinguish it from a proxy's web page.
type Format struct {
	name        string // for error messages
	start       string // the first bytes of the body
	contentType string // if set, a response with this content type is accepted without reading its body
}

// Events returns the format of a watch. A node begins its server-sent events with a "retry:" line.
func Events() Format { return Format{"a stream of events", "retry:", wire.ContentTypeEvents} }

// backup returns the format of a backup. It names no content type, because backups are sent as
// application/octet-stream, which is the default of many other servers too.
func backup() Format { return Format{name: "a backup", start: "FENCEPOST"} }

// matches reports whether resp has the format. It replaces resp.Body, so that the bytes it has read can be read again.
func (f Format) matches(resp *http.Response) (bool, error) {
	if f.contentType != "" && strings.HasPrefix(resp.Header.Get("Content-Type"), f.contentType) {
		return true, nil
	}
	start, err := io.ReadAll(io.LimitReader(resp.Body, int64(len(f.start))))
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), resp.Body), resp.Body}
	return string(start) == f.start, err
}

// Open makes one attempt at a GET whose response has no limit in size or time. Only the start of the response must
// arrive within timeout. If the verdict is Answered, the caller must close the response's body. Otherwise the response
// is nil.
func (c *Caller) Open(ctx context.Context, node *endpoints.Endpoint, path string, header http.Header, format Format, timeout time.Duration) (*http.Response, retry.Result) {
	reqCtx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	// The attempt records, through a.trace, whether the request was sent.
	a := &attempt{node: node, timeout: timeout, longLived: true}
	req, err := node.HTTP.NewRequest(a.trace(reqCtx), http.MethodGet, node.URL+path, nil)
	if err != nil {
		cancel()
		return nil, retry.Result{Verdict: retry.Rejected, Err: err}
	}
	maps.Copy(req.Header, header)

	resp, err := a.pool().Send(req)
	var refusal *Refusal
	var fromNode bool
	switch {
	case err != nil: // handled below
	case resp.StatusCode != http.StatusOK:
		refusal, err = readTransferRefusal(node, resp)
	default:
		fromNode, err = format.matches(resp)
		if err != nil {
			resp.Body.Close()
			err = fmt.Errorf("read answer of %s: %w", node.URL, err)
		}
	}
	inTime := timer.Stop() // false if the timeout has fired
	if err == nil && fromNode && inTime {
		c.Nodes.MarkAnswered(node, endpoints.NoHint)
		resp.Body = &cancelOnClose{resp.Body, cancel}
		return resp, retry.Result{Verdict: retry.Answered}
	}

	// The attempt has failed, by a refusal, a 200 that is not from a node, a timeout or a transport error.
	defer cancel()
	if refusal != nil {
		// Any node serves watches and backups, so ignore the leader hint. Nodes differ in their limits and in the
		// events that they still have, so try the next node even after a 429. The empty Request has no options
		// that affect the verdict.
		r := c.judgeRefusal(node, &Request{}, refusal, endpoints.NoHint)
		if refusal.tooManyRequests() {
			r.Verdict = retry.Unavailable
		}
		return nil, r.Result
	}
	if err == nil {
		resp.Body.Close()
		if !fromNode {
			return nil, c.judgeForeignAnswer(node, resp, errors.New("it is not "+format.name)).Result
		}
	}
	if !inTime {
		err = OverdueError(node, timeout)
		if proxy := node.HTTP.DescribeProxy(req); proxy != "" {
			err = fmt.Errorf("through %s: %w", proxy, err)
		}
	}
	return nil, c.judgeNoResponse(ctx, a, reqCtx.Err(), err).Result
}

// cancelOnClose is a response body that cancels its request's context when it is closed.
type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (b *cancelOnClose) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}

// readTransferRefusal reads and closes the body of a response other than 200.
func readTransferRefusal(node *endpoints.Endpoint, resp *http.Response) (*Refusal, error) {
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	if err != nil { // without its code, a refusal can't be judged
		return nil, fmt.Errorf("read answer of %s: %w", node.URL, err)
	}
	return readRefusal(node, resp, body), nil
}

// Download retries Open until a node begins to send a backup. The caller must close the response's body.
func (c *Caller) Download(ctx context.Context, path string) (*http.Response, error) {
	loop := c.NewLoop(noWait)
	loop.ReadOnly = true
	var multiplier retry.TimeoutMultiplier
	var resp *http.Response
	err := c.Retry(ctx, &loop, func(node *endpoints.Endpoint) (r retry.Result) {
		resp, r = c.Open(ctx, node, path, nil, backup(), multiplier.Apply(c.Config.AttemptTimeout))
		multiplier.DoubleIfTimedOut(r.Err)
		return r
	})
	return resp, err
}

// An Upload is a backup to restore.
type Upload struct {
	Path string
	Key  string                        // the application's own idempotency key, if any
	Size int64                         // in bytes
	Open func() (io.ReadCloser, error) // opens the backup from its start; called for each attempt
}

// Restore uploads a backup, and retries until the call is decided or a limit is reached. It returns the same errors as
// Do.
func (c *Caller) Restore(ctx context.Context, upload Upload) (*wire.Restored, error) {
	loop := c.NewLoop(noWait)
	if upload.Key == "" {
		upload.Key = rand.Text()
	} else {
		loop.Outcome = retry.MaybeAppliedEarlier // the application may have used its idempotency key before
	}
	patience := min(loop.Limits.Patience, Forever/2) // capped, so that the sum below can't overflow
	var restored *wire.Restored
	err := c.Retry(ctx, &loop, func(node *endpoints.Endpoint) (r retry.Result) {
		began := time.Now()
		restored, r = c.upload(ctx, node, upload)
		// An upload can take longer than the patience, and should still be retried. So add its duration to the
		// patience.
		loop.Limits.Patience = max(loop.Limits.Patience, patience+time.Since(began))
		return r
	})
	return restored, withKey(err, upload.Key) // if the loop gave up, the error carries the idempotency key
}

// upload makes one attempt of a restore. The attempt has no timeout, but watchUpload cancels it if the node seems dead.
func (c *Caller) upload(ctx context.Context, node *endpoints.Endpoint, upload Upload) (*wire.Restored, retry.Result) {
	file, err := upload.Open()
	if err != nil {
		return nil, retry.Result{Verdict: retry.Rejected, Err: err}
	}
	defer file.Close()
	reqCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a := &attempt{node: node}
	body := &countingReader{r: file}
	req, err := node.HTTP.NewRequest(a.trace(reqCtx), http.MethodPost, node.URL+upload.Path, io.NopCloser(body))
	if err != nil {
		return nil, retry.Result{Verdict: retry.Rejected, Err: err}
	}
	req.ContentLength = upload.Size
	req.Header.Set("Content-Type", wire.ContentTypeBackup)
	req.Header.Set(wire.HeaderIdempotencyKey, upload.Key)

	stop := c.watchUpload(reqCtx, node, body, func() { cancel(errors.New("the node no longer answers")) })
	defer stop()
	resp, err := node.HTTP.Send(req)
	if err == nil && resp.StatusCode == http.StatusOK {
		return c.readRestored(node, resp)
	}
	if err == nil {
		var refusal *Refusal
		refusal, err = readTransferRefusal(node, resp)
		if err == nil {
			r := c.judgeRefusal(node, &Request{}, refusal, refusal.Leader).Result
			// If the request may have been sent twice, an earlier sending may have been applied. Only the
			// verdict Refused proves that none was.
			if r.Verdict != retry.Refused && a.resultInDoubt() {
				r.Verdict = retry.Unknown
			}
			return nil, r
		}
	}
	r := c.judgeNoResponse(ctx, a, reqCtx.Err(), err).Result
	cancel(nil)
	// A node never restores an incomplete backup. So if only a part was sent, nothing was applied. That is not certain
	// if the application's middleware has interfered with the request, as by resending it.
	if body.count.Load() < upload.Size && !a.wrapperInterfered.Load() {
		r.Verdict = retry.Unavailable
	}
	return nil, r
}

// watchUpload starts a goroutine that calls cancelUpload once the node has neither read bytes of the body nor answered
// a probe for as long as the patience. Probes alone are not enough: a proxy that is draining refuses them, but still
// serves the upload. The caller must call stop when the upload has ended.
func (c *Caller) watchUpload(ctx context.Context, node *endpoints.Endpoint, body *countingReader, cancelUpload func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	// Even with a very short patience, allow the time that it takes to miss maxMissedProbes probes.
	limit := max(c.Config.Patience, maxMissedProbes*minProbeTimeout)
	var watching sync.WaitGroup
	watching.Go(func() {
		ticker := time.NewTicker(probeEvery)
		defer ticker.Stop()
		var sent int64 // how many bytes of the body had been read at the previous check
		for lastAlive := time.Now(); time.Since(lastAlive) < limit; {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			_, err := node.Ping(ctx, "/livez", limit/maxMissedProbes)
			sentNow := body.count.Load()
			if err == nil || sentNow > sent {
				lastAlive = time.Now()
			}
			sent = sentNow
		}
		cancelUpload()
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// readRestored reads and closes the body of a 200 to a restore, and judges it.
func (c *Caller) readRestored(node *endpoints.Endpoint, resp *http.Response) (*wire.Restored, retry.Result) {
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	if err != nil {
		c.Nodes.MarkFailed(node, endpoints.NoHint)
		return nil, failed(retry.Unknown, requestSent, fmt.Errorf("read answer of %s: %w", node.URL, err)).Result
	}
	restored, err := decode(body, new(wire.Restored))
	if err != nil {
		return nil, c.judgeForeignAnswer(node, resp, err).Result
	}
	c.Nodes.MarkAnswered(node, resp.Header.Get(wire.HeaderLeader))
	return restored.(*wire.Restored), retry.Result{Verdict: retry.Answered}
}

// countingReader counts the bytes read from it. The count is atomic, because the transport may still be reading after
// the request has returned.
type countingReader struct {
	r     io.Reader
	count atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.count.Add(int64(n))
	return n, err
}
