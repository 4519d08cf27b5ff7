// Package browser drives Chromium for the tests of the web page, which are in this directory.
// It is a module of its own, so that the product does not depend on chromedp.
package browser

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

const actionTimeout = time.Minute

// Browser is a Chromium without a window.
type Browser struct {
	t       testing.TB
	ctx     context.Context
	readers sync.WaitGroup

	mu   sync.Mutex // guards logs
	logs []string   // of pages: errors, and what the console says
}

// Start starts a browser that ends with the test.
func Start(t testing.TB, options ...chromedp.ExecAllocatorOption) *Browser {
	t.Helper()
	testtools.Need(t, "chromium")
	options = append(options, chromedp.ExecPath("chromium"), chromedp.DisableGPU, chromedp.Flag("lang", "en-GB"),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	ctx, cancel := chromedp.NewContext(context.Background(), chromedp.WithAllocatorOptions(options...))
	b := &Browser{t: t, ctx: ctx}
	t.Cleanup(func() {
		cancel()
		b.readers.Wait()
	})
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	return b
}

// Page is a tab.
type Page struct {
	b     *Browser
	ctx   context.Context
	Close func()
}

// Open opens an address in a new tab of this size, and waits until it is loaded.
func (b *Browser) Open(url string, width, height int) *Page {
	b.t.Helper()
	p := &Page{b: b}
	p.ctx, p.Close = chromedp.NewContext(b.ctx)
	messages := chromedp.Console(p.ctx)
	b.readers.Go(func() {
		for m, err := range messages {
			if err == nil && m.Source != "network" { // a node may refuse something, or be gone
				b.mu.Lock()
				b.logs = append(b.logs, fmt.Sprint(m))
				b.mu.Unlock()
			}
		}
	})
	p.Resize(width, height)
	must(p, chromedp.Navigate(url))
	return p
}

func run[T any](p *Page, action chromedp.Action[T]) (T, error) {
	ctx, cancel := context.WithTimeout(p.ctx, actionTimeout)
	defer cancel()
	return chromedp.Run(ctx, action)
}

func must[T any](p *Page, action chromedp.Action[T]) T {
	p.b.t.Helper()
	result, err := run(p, action)
	if err != nil {
		p.b.t.Fatal(err)
	}
	return result
}

// Resize changes the size of the tab.
func (p *Page) Resize(width, height int) {
	p.b.t.Helper()
	must(p, chromedp.EmulateViewport(int64(width), int64(height)))
}

// Prefer sets what CSS calls a media feature: Prefer("prefers-color-scheme", "dark").
func (p *Page) Prefer(feature, value string) {
	p.b.t.Helper()
	media := emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: feature, Value: value}}}
	if _, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, media); err != nil {
		p.b.t.Fatal(err)
	}
}

// Do runs JavaScript in the page, and gives its value, which may be a promise's.
func (p *Page) Do(js string, into any) error {
	asUser := func(params *runtime.EvaluateParams) { params.UserGesture = new(true) }
	value, err := run(p, chromedp.Evaluate[[]byte](js, chromedp.EvalAwaitPromise, asUser))
	if err != nil {
		return fmt.Errorf("%.200s: %w", js, err)
	}
	if into == nil || value == nil {
		return nil
	}
	return json.Unmarshal(value, into)
}

// Must is Do for what can't fail.
func (p *Page) Must(js string, into any) {
	p.b.t.Helper()
	if err := p.Do(js, into); err != nil {
		p.b.t.Fatal(err)
	}
}

// Await waits until a condition in JavaScript is true.
func (p *Page) Await(what, condition string) {
	p.b.t.Helper()
	var err error
	timedOut := poll.Until(context.Background(), time.Minute, func() bool {
		ok := false
		err = p.Do("!!("+condition+")", &ok)
		return ok
	})
	if timedOut == nil {
		return
	}
	var text string
	_ = p.Do("document.body.innerText", &text)
	p.b.t.Fatalf("not within a minute: %s (%v)\nThe page says:\n%s\n%q", what, err, text, p.b.Logs())
}

// Picture is the page as PNG.
func (p *Page) Picture() []byte {
	p.b.t.Helper()
	return must(p, chromedp.CaptureScreenshot())
}

// Logs are the errors of all pages, and what they have written to the console.
func (b *Browser) Logs() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.logs)
}
