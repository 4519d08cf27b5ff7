package httpapi

import (
	"cmp"
	"encoding/base64"
	"encoding/json/v2"
	"net/http"
	"strconv"
	"strings"

	"fencepost/fsm"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// keys has the handlers of /v1/kv, /v1/txn and /v1/delete-prefix. In them, x.name is the key in the path, and x.fence
// holds the fencing token and the conditions from the headers of a write.
type keys struct {
	service     *service.Service
	arrayLimits json.Options // bounds the length of arrays during decoding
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

// raiseWatermark answers POST /v1/kv/{key}/fence, which raises a key's watermark without changing its value.
func (ks keys) raiseWatermark(x *exchange) error {
	r, err := ks.service.Fence(x.r.Context(), &x.caller, service.KeyWrite{Attempt: x.attempt(), Name: x.name, Fence: x.fence})
	return respond(x, r, err)
}

func (ks keys) txn(x *exchange) error {
	// A transaction takes its tokens and conditions from its body. The service still gets the fencing headers, to
	// refuse any that asks for a check which the body doesn't make.
	request := service.Txn{Attempt: x.attempt(), Headers: fenceHeaders(x.r.Header), Body: x.body}
	if err := document.DecodeTxn(x.body, &request.Txn, ks.arrayLimits); err != nil {
		return err
	}
	r, err := ks.service.Txn(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

func (ks keys) deletePrefix(x *exchange) error {
	var body document.DeletePrefix
	if err := document.Decode(x.body, &body); err != nil {
		return err
	}
	// as_of is a log index: keys that were written after it are kept. body.AsOf is a pointer, so that the service can
	// tell an explicit 0, which it refuses, from an absent field.
	request := service.DeletePrefix{Attempt: x.attempt(), DeletePrefixRequest: body.DeletePrefixRequest, AsOfGiven: body.AsOf != nil}
	if request.AsOfGiven {
		request.AsOf = *body.AsOf
	}
	r, err := ks.service.DeletePrefix(x.r.Context(), &x.caller, request)
	return respond(x, r, err)
}

// get answers with a key's raw value or, if the client asks for JSON, with a wire.Key. The key's version is its ETag,
// so a read can be conditional, by If-Match or If-None-Match.
func (ks keys) get(x *exchange) error {
	r, err := ks.service.GetKey(x.r.Context(), &x.caller, service.Read{Attempt: x.attempt(), Name: x.name, Stale: x.query.stale})
	x.applyMeta(r.Meta)
	key, header := r.Value, x.w.Header()
	header["Vary"] = []string{"Accept"}
	// A deleted key is not found, but may still have a watermark and an owner to report.
	if key != nil {
		header[wire.HeaderWatermark] = []string{strconv.FormatUint(key.Watermark, 10)}
		if key.Lease != "" {
			header[wire.HeaderFencingLease] = []string{key.Lease}
		}
	}
	if err != nil {
		return err
	}
	tag := entityTag(key.Version)
	header["Etag"] = []string{tag}
	header[wire.HeaderFencingToken] = []string{strconv.FormatUint(key.Token, 10)} // the token that wrote the value
	// As RFC 9110, 13.2.2 requires, If-Match comes first.
	if match := x.r.Header["If-Match"]; len(match) > 0 && !listsTag(match, tag, strongOnly) {
		return &problem.Error{
			Code: wire.CodeVersionMismatch, Version: new(key.Version),
			Detail: "the key has version " + strconv.FormatUint(key.Version, 10) + ": If-Match must list " + tag + ", with the quotes and without W/",
		}
	}
	if listsTag(x.r.Header["If-None-Match"], tag, strongOrWeak) {
		x.w.WriteHeader(http.StatusNotModified)
		return nil
	}
	if err := x.ticket.ReserveAnswer(x.r.Context(), len(key.Value)); err != nil {
		return err
	}
	if acceptsJSON(x.r) {
		estimatedBytes := len(key.Key) + base64.StdEncoding.EncodedLen(len(key.Value)) + 192
		return x.ok(keyDocument(key, includeValue), estimatedBytes)
	}
	// The value is whatever some client wrote, so a browser must not run it as a page of this origin.
	header["Content-Security-Policy"] = []string{"sandbox"}
	return x.send(http.StatusOK, cmp.Or(key.ContentType, "application/octet-stream"), key.Value)
}

func entityTag(version uint64) string { return `"` + strconv.FormatUint(version, 10) + `"` }

// Values for the argument weak of listsTag.
const (
	strongOnly   = false
	strongOrWeak = true
)

// listsTag reports whether the lines of an If-Match or If-None-Match header contain tag, or are "*". If weak is true,
// a listed tag with the prefix W/ matches, too. Each line is read up to its first syntax error.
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

// acceptsJSON reports whether the Accept header explicitly lists JSON. "*/*" doesn't count, because the raw value is
// the default answer.
func acceptsJSON(r *http.Request) bool {
	for _, accept := range r.Header["Accept"] {
		for part := range strings.SplitSeq(accept, ",") {
			media, params, _ := strings.Cut(part, ";")
			if !strings.EqualFold(strings.TrimSpace(media), contentTypeJSON) {
				continue
			}
			weight := strings.ReplaceAll(strings.ToLower(params), " ", "")
			// A weight of zero (q=0, q=0.0 and so on) means "not acceptable". Only such a weight leaves just "q="
			// when its zeros and dots are trimmed.
			return strings.Trim(weight, "0.") != "q="
		}
	}
	return false
}

// list answers with a page of keys. With their values, a full page could take half a gigabyte. So if the client asks
// for values, the page ends before the key with which they would exceed limits.PageBytes. The first key is always
// included.
func (ks keys) list(x *exchange) error {
	r, err := ks.service.ListKeys(x.r.Context(), &x.caller, x.query.list(x.attempt()))
	x.applyMeta(r.Meta)
	if err != nil {
		return err
	}
	page, more := r.Value.Items, r.Value.More
	answerBytes, valueBytes := 64, 0 // the estimated size of the answer, and the total size of its values
	for i, k := range page {
		valueBytes += len(k.Value)
		if x.query.values && valueBytes > x.limits.PageBytes && i > 0 {
			page, more = page[:i], true
			break
		}
		answerBytes += 192 + len(k.Key) // 192 bytes allow for the key's other JSON fields
		if x.query.values {
			answerBytes += base64.StdEncoding.EncodedLen(len(k.Value))
		}
	}
	if err := x.ticket.ReserveAnswer(x.r.Context(), answerBytes); err != nil {
		return err
	}
	answer := &wire.Keys{Keys: make([]wire.Key, len(page))}
	for i, k := range page {
		x.w.low.YieldAtItem(i)
		answer.Keys[i] = *keyDocument(k, x.query.values)
		if x.query.values && len(k.Value) >= admission.StepBytes {
			x.w.low.Yield() // encoding a large value is a step of its own
		}
	}
	if more {
		answer.Next = page[len(page)-1].Key
	}
	return x.ok(answer, answerBytes)
}

// includeValue is the argument withValue of keyDocument for a read of one key.
const includeValue = true

// keyDocument converts a key to its JSON form.
func keyDocument(k *fsm.Key, withValue bool) *wire.Key {
	doc := &wire.Key{Key: k.Key, Version: k.Version, Token: k.Token, Watermark: k.Watermark, ContentType: k.ContentType, Lease: k.Lease}
	if withValue {
		doc.ValueBase64 = new(base64.StdEncoding.EncodeToString(k.Value))
	}
	return doc
}
