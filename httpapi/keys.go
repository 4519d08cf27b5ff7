package httpapi

import (
	"cmp"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"

	"fencepost/fsm"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// keys has the handlers of /v1/kv, /v1/txn and /v1/delete-prefix.
type keys struct {
	service *service.Service
	arrays  json.Options // to decode requests that have arrays
}

func (ks keys) put(x *exchange) error {
	r, err := ks.service.Put(x.r.Context(), &x.caller, service.KeyWrite{
		Attempt: x.attempt(), Name: x.name, Fence: x.fence, Value: x.body, ContentType: x.r.Header.Get("Content-Type"),
	})
	return respond(x, r, err)
}

func (ks keys) remove(x *exchange) error {
	r, err := ks.service.Delete(x.r.Context(), &x.caller, service.KeyWrite{Attempt: x.attempt(), Name: x.name, Fence: x.fence})
	return respond(x, r, err)
}

func (ks keys) raise(x *exchange) error {
	r, err := ks.service.Fence(x.r.Context(), &x.caller, service.KeyWrite{Attempt: x.attempt(), Name: x.name, Fence: x.fence})
	return respond(x, r, err)
}

func (ks keys) txn(x *exchange) error {
	q := service.Txn{Attempt: x.attempt(), Headers: fenceHeaders(x.r.Header), Body: x.body}
	if err := document.DecodeTxn(x.body, &q.Txn, ks.arrays); err != nil {
		return err
	}
	r, err := ks.service.Txn(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

func (ks keys) deletePrefix(x *exchange) error {
	var d document.DeletePrefix
	if err := document.Decode(x.body, &d); err != nil {
		return err
	}
	q := service.DeletePrefix{Attempt: x.attempt(), DeletePrefixRequest: d.DeletePrefixRequest, AsOfGiven: d.AsOf != nil}
	if q.AsOfGiven {
		q.AsOf = *d.AsOf
	}
	r, err := ks.service.DeletePrefix(x.r.Context(), &x.caller, q)
	return respond(x, r, err)
}

// get answers with the bare value, or a document about it.
func (ks keys) get(x *exchange) error {
	r, err := ks.service.GetKey(x.r.Context(), &x.caller, service.Read{Attempt: x.attempt(), Name: x.name, Stale: x.query.stale})
	x.note(r.Meta)
	k, h := r.Value, x.w.Header()
	h["Vary"] = []string{"Accept"}
	if k != nil {
		h[wire.HeaderWatermark] = []string{strconv.FormatUint(k.Watermark, 10)}
		if k.Lease != "" {
			h[wire.HeaderFencingLease] = []string{k.Lease}
		}
	}
	if err != nil {
		return err
	}
	tag := entityTag(k.Version)
	h["Etag"] = []string{tag}
	h[wire.HeaderFencingToken] = []string{strconv.FormatUint(k.Token, 10)}
	if match := x.r.Header["If-Match"]; len(match) > 0 && !listsTag(match, tag, false) { // RFC 9110, 13.2.2
		return &problem.Error{
			Code: wire.CodeVersionMismatch, Version: new(k.Version),
			Detail: "the key has version " + strconv.FormatUint(k.Version, 10) + ": If-Match must list " + tag + ", with the quotes and without W/",
		}
	}
	if listsTag(x.r.Header["If-None-Match"], tag, true) {
		x.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if err := x.ticket.Reserve(x.r.Context(), len(k.Value)); err != nil {
		return err
	}
	if acceptsJSON(x.r) {
		return x.ok(keyDocument(k, true), len(k.Key)+base64.StdEncoding.EncodedLen(len(k.Value))+192)
	}
	// The value is whatever some client wrote. A browser must not run it under this origin.
	h["Content-Security-Policy"] = []string{"sandbox"}
	return x.send(http.StatusOK, cmp.Or(k.ContentType, "application/octet-stream"), k.Value)
}

func entityTag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// listsTag says whether the lines of a header are *, or a list of entity tags that has this one.
// With weak, W/ before a tag is ignored. A line is read up to its first syntax error.
func listsTag(lines []string, tag string, weak bool) bool {
	for _, line := range lines {
		if line == "*" {
			return true
		}
		for {
			rest, isWeak := strings.CutPrefix(strings.TrimLeft(line, " \t,"), "W/")
			rest, opened := strings.CutPrefix(rest, `"`)
			opaque, rest, closed := strings.Cut(rest, `"`) // a tag may contain commas
			if !opened || !closed {
				break
			}
			if `"`+opaque+`"` == tag && (weak || !isWeak) {
				return true
			}
			line = rest
		}
	}
	return false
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

// list ends a page early when its values get large, so that no answer takes up half a gigabyte.
func (ks keys) list(x *exchange) error {
	r, err := ks.service.ListKeys(x.r.Context(), &x.caller, x.query.list(x.attempt()))
	x.note(r.Meta)
	if err != nil {
		return err
	}
	page, more := r.Value.Items, r.Value.More
	size, values := 64, 0 // bytes of the answer, about, and of the values in it
	for i, k := range page {
		if values += len(k.Value); x.query.values && values > x.limits.PageBytes && i > 0 {
			page, more = page[:i], true
			break
		}
		size += 192 + len(k.Key)
		if x.query.values {
			size += base64.StdEncoding.EncodedLen(len(k.Value))
		}
	}
	if err := x.ticket.Reserve(x.r.Context(), size); err != nil {
		return err
	}
	answer := &wire.Keys{Keys: make([]wire.Key, len(page))}
	for i, k := range page {
		x.w.low.Item(i)
		answer.Keys[i] = *keyDocument(k, x.query.values)
		if x.query.values && len(k.Value) >= admission.StepBytes {
			x.w.low.Step()
		}
	}
	if more {
		answer.Next = page[len(page)-1].Key
	}
	return x.ok(answer, size)
}

func keyDocument(k *fsm.Key, value bool) *wire.Key {
	d := &wire.Key{Key: k.Key, Version: k.Version, Token: k.Token, Watermark: k.Watermark, ContentType: k.ContentType, Lease: k.Lease}
	if value {
		d.ValueBase64 = new(base64.StdEncoding.EncodeToString(k.Value))
	}
	return d
}
