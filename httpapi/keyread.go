package httpapi

import (
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// getKey answers GET /v1/kv/{key}: the bare value, or a document about it.
func (x *exchange) getKey() {
	if !x.query.stale && x.elsewhere(false) {
		return
	}
	var k *fsm.Key
	info, err := x.h.node.Read(x.r.Context(), x.query.stale, func(s *fsm.State) { k, _ = s.Key(x.name) })
	if err != nil {
		x.failed(err, false)
		return
	}
	x.noteRead(info)
	h := x.w.Header()
	h["Vary"] = []string{"Accept"}
	if k != nil {
		h[wire.HeaderWatermark] = []string{strconv.FormatUint(k.Watermark, 10)}
		if k.Lease != "" {
			h[wire.HeaderFencingLease] = []string{k.Lease}
		}
	}
	if k == nil || !k.Present {
		p := &wire.Problem{Code: wire.CodeNotFound, Detail: "the key has no value"}
		if k != nil {
			p.Watermark = new(k.Watermark)
		}
		x.problem(p)
		return
	}
	h["Etag"] = []string{entityTag(k.Version)}
	h[wire.HeaderFencingToken] = []string{strconv.FormatUint(k.Token, 10)}
	if !x.readPreconditionsHold(k.Version) || !x.reserve(len(k.Value)) {
		return
	}
	if acceptsJSON(x.r) {
		x.okLarge(keyDocument(k, true), len(k.Key)+base64.StdEncoding.EncodedLen(len(k.Value))+192)
		return
	}
	// The value is whatever some client wrote. A browser must not run it under this origin.
	h["Content-Security-Policy"] = []string{"sandbox"}
	contentType := k.ContentType
	if contentType == "" {
		contentType = "application/octet-stream"
	}
	x.answer(http.StatusOK, contentType, k.Value)
}

// acceptsJSON says whether the client names JSON among what it accepts. "*/*"
// does not: the value itself is the answer that needs no asking.
func acceptsJSON(r *http.Request) bool {
	for _, accept := range r.Header["Accept"] {
		for part := range strings.SplitSeq(accept, ",") {
			media, params, _ := strings.Cut(part, ";")
			if !strings.EqualFold(strings.TrimSpace(media), contentTypeJSON) {
				continue
			}
			q := strings.ReplaceAll(strings.ToLower(params), " ", "")
			return strings.Trim(q, "0.") != "q="
		}
	}
	return false
}

// listKeys answers GET /v1/kv. A page ends early when its values get large, so
// that no answer takes up half a gigabyte.
func (x *exchange) listKeys() {
	if !x.query.stale && x.elsewhere(false) {
		return
	}
	var page []*fsm.Key
	var more bool
	info, err := x.h.node.Read(x.r.Context(), x.query.stale, func(s *fsm.State) {
		page, more = s.Keys(x.query.prefix, x.query.after, x.query.limit)
	})
	if err != nil {
		x.failed(err, false)
		return
	}
	x.noteRead(info)
	size, values := 64, 0 // bytes of the answer, about, and of the values in it
	for i, k := range page {
		if values += len(k.Value); x.query.values && values > x.h.limits.PageBytes && i > 0 {
			page, more = page[:i], true
			break
		}
		if size += 192 + len(k.Key); x.query.values {
			size += base64.StdEncoding.EncodedLen(len(k.Value))
		}
	}
	if !x.reserve(size) {
		return
	}
	answer := &wire.Keys{Keys: make([]wire.Key, len(page))}
	for i, k := range page {
		x.h.low.item(i)
		answer.Keys[i] = *keyDocument(k, x.query.values)
		if x.query.values && len(k.Value) >= stepBytes {
			x.h.low.step()
		}
	}
	if more {
		answer.Next = page[len(page)-1].Key
	}
	x.okLarge(answer, size)
}

func keyDocument(k *fsm.Key, value bool) *wire.Key {
	d := &wire.Key{Key: k.Key, Version: k.Version, Token: k.Token, Watermark: k.Watermark, ContentType: k.ContentType, Lease: k.Lease}
	if value {
		d.ValueBase64 = new(base64.StdEncoding.EncodeToString(k.Value))
	}
	return d
}
