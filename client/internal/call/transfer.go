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

// maxDocumentBytes bounds a refusal or a summary that ends a transfer.
const maxDocumentBytes = 1 << 20

// A Format tells a node's response of any length from a proxy's page.
type Format struct {
	name        string
	start       string // of the body
	contentType string // if set, a response of this type need not be looked into
}

// Events returns the format of a watch.
func Events() Format { return Format{"a stream of events", "retry:", wire.ContentTypeEvents} }

// backup returns the format of a backup. Its content type proves nothing, since it is the default of many servers.
func backup() Format { return Format{name: "a backup", start: "FENCEPOST"} }

// matches reports whether a response has the format. It puts back what it reads of the body.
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

// Open makes one attempt at a GET whose response has no limit in size or time. Only its start must arrive
// within timeout. The response is nil unless the verdict is Answered; then the caller must close its body.
func (c *Caller) Open(ctx context.Context, node *endpoints.Endpoint, path string, header http.Header, format Format, timeout time.Duration) (*http.Response, retry.Result) {
	reqCtx, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(timeout, cancel)
	defer timer.Stop()
	a := &attempt{node: node, timeout: timeout, waits: true}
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
	case err != nil:
	case resp.StatusCode != http.StatusOK:
		refusal, err = readTransferRefusal(node, resp)
	default:
		fromNode, err = format.matches(resp)
		if err != nil {
			resp.Body.Close()
			err = fmt.Errorf("read answer of %s: %w", node.URL, err)
		}
	}
	inTime := timer.Stop()
	if err == nil && fromNode && inTime {
		c.Nodes.MarkAnswered(node, "")
		resp.Body = &cancelOnClose{resp.Body, cancel}
		return resp, retry.Result{Verdict: retry.Answered}
	}

	defer cancel()
	if refusal != nil {
		// Any node serves these, and each may have other events or limits. So they are asked in turn, not the leader first.
		r := c.judge(node, &Request{}, refusal, "")
		if refusal.busy() {
			r.Verdict = retry.Unavailable
		}
		return nil, r.Result
	}
	if err == nil {
		resp.Body.Close()
		if !fromNode {
			return nil, c.foreignAnswer(node, resp, errors.New("it is not "+format.name)).Result
		}
	}
	if !inTime {
		err = Overdue(node, timeout)
		if proxy := node.HTTP.Proxy(req); proxy != "" {
			err = fmt.Errorf("through %s: %w", proxy, err)
		}
	}
	return nil, c.noResponse(ctx, a, reqCtx.Err(), err).Result
}

// cancelOnClose is a body whose request ends with it.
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

// Download repeats Open until a node begins to send a backup. The caller must close the body.
func (c *Caller) Download(ctx context.Context, path string) (*http.Response, error) {
	loop := c.NewLoop(0)
	loop.ReadOnly = true
	var stretch retry.Stretch
	var resp *http.Response
	err := c.Retry(ctx, &loop, func(node *endpoints.Endpoint) (r retry.Result) {
		resp, r = c.Open(ctx, node, path, nil, backup(), stretch.Of(c.Config.AttemptTimeout))
		stretch.After(r.Err)
		return r
	})
	return resp, err
}

// An Upload is a backup to restore.
type Upload struct {
	Path string
	Key  string // the application's own idempotency key, if any
	Size int64
	Open func() (io.ReadCloser, error) // is called for each attempt
}

// Restore sends a backup until the call is decided. Its errors are those of Do.
func (c *Caller) Restore(ctx context.Context, upload Upload) (*wire.Restored, error) {
	loop := c.NewLoop(0)
	if upload.Key == "" {
		upload.Key = rand.Text()
	} else {
		loop.Outcome = retry.MaybeAppliedEarlier
	}
	patience := min(loop.Limits.Patience, Forever/2)
	var restored *wire.Restored
	err := c.Retry(ctx, &loop, func(node *endpoints.Endpoint) (r retry.Result) {
		began := time.Now()
		restored, r = c.upload(ctx, node, upload)
		// An upload can take longer than the patience, and still deserves a retry.
		loop.Limits.Patience = max(loop.Limits.Patience, patience+time.Since(began))
		return r
	})
	return restored, withKey(err, upload.Key)
}

// upload makes one attempt. That has no timeout, but ends if the node is dead for as long as the patience.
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
			r := c.judge(node, &Request{}, refusal, refusal.Leader).Result
			if r.Verdict != retry.Refused && a.ambiguous() {
				r.Verdict = retry.Unknown
			}
			return nil, r
		}
	}
	r := c.noResponse(ctx, a, reqCtx.Err(), err).Result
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
	limit := max(c.Config.Patience, maxMissedProbes*minProbeTimeout)
	var watching sync.WaitGroup
	watching.Go(func() {
		ticker := time.NewTicker(probeEvery)
		defer ticker.Stop()
		var sent int64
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

func (c *Caller) readRestored(node *endpoints.Endpoint, resp *http.Response) (*wire.Restored, retry.Result) {
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	if err != nil {
		c.Nodes.MarkFailed(node, "")
		return nil, failed(retry.Unknown, true, fmt.Errorf("read answer of %s: %w", node.URL, err)).Result
	}
	restored, err := decode(body, new(wire.Restored))
	if err != nil {
		return nil, c.foreignAnswer(node, resp, err).Result
	}
	c.Nodes.MarkAnswered(node, resp.Header.Get(wire.HeaderLeader))
	return restored.(*wire.Restored), retry.Result{Verdict: retry.Answered}
}

// countingReader counts what was read from it. The transport may go on reading when the exchange is over.
type countingReader struct {
	r     io.Reader
	count atomic.Int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.count.Add(int64(n))
	return n, err
}
