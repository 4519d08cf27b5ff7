package call

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/flatjson"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// This file decodes the JSON body (the "document") of a 200, and checks that it comes from a fencepost node. A proxy or
// another server may also answer 200, with a web page or unrelated JSON, which must not count as a success. The check
// looks at the body's fields and not at headers, because a proxy may strip our headers.

// decode decodes body into a new value of the type that prototype points to, and returns a pointer to that value. It
// does not write to prototype, because several attempts of a call may run concurrently. An error means that the body is
// not from a node.
func decode(body []byte, prototype any) (any, error) {
	document := reflect.New(reflect.TypeOf(prototype).Elem()).Interface()
	// flatjson is a faster json.Unmarshal.
	if err := flatjson.Unmarshal(body, document); err != nil {
		return nil, err
	}
	// Accept a real node's answer (complete), or the simplified answer of a fake node in a test (abridged).
	if !isComplete(document, body) && !isAbridged(document, body) {
		return nil, errors.New("it lacks the expected fields")
	}
	return document, nil
}

// copyTo copies the answer's decoded body into the value that document points to.
func (a *Answer) copyTo(document any) {
	reflect.ValueOf(document).Elem().Set(reflect.ValueOf(a.document).Elem())
}

// isComplete reports whether a document has the fields that distinguish its type from unrelated JSON. Nodes of all
// versions send these fields. A common field name such as "version" or "results" is not enough on its own.
//
// document is the decoded form of body, and each case is the answer to one operation of the API. Where possible, a case
// checks the decoded fields. But if zero is a valid value, as in "released":false, the decoded field looks the same as
// a missing one. Then hasFields looks for the field in body.
func isComplete(document any, body []byte) bool {
	switch d := document.(type) {
	case *wire.Acquired:
		return d.Token > 0 && (d.TTLMS > 0 || d.ExpiresInMS > 0)
	case *wire.Renewed:
		return d.Token > 0 && (d.TTLMS > 0 || d.ExpiresInMS > 0)
	case *wire.RenewedMany:
		return len(d.Results) > 0 && d.Results[0].Token > 0
	case *wire.Released:
		return d.Released || hasFields(body, "released")
	case *wire.Cancelled:
		return d.Cancelled || hasFields(body, "cancelled")
	case *wire.Lease:
		return d.Held || hasFields(body, "held")
	case *wire.Leases:
		return len(d.Leases) > 0 && d.Leases[0].LastToken > 0 || hasFields(body, "leases", "next")
	case *wire.Key:
		return d.Key != "" && d.Version > 0 || d.ValueBase64 != nil
	case *wire.Keys:
		return len(d.Keys) > 0 && d.Keys[0].Key != "" || hasFields(body, "keys", "next")
	case *wire.Put:
		return d.Key != "" && d.Version > 0
	case *wire.Deleted, *wire.Fenced:
		return hasFields(body, "key", "watermark")
	case *wire.Txn:
		return d.Version > 0 && len(d.Results) > 0
	case *wire.DeletedPrefix:
		return hasFields(body, "count", "as_of")
	case *wire.Unblocked: // the answer to an admin who frees names that leases from before a restore still block
		return hasFields(body, "count", "leases")
	case *wire.History, *wire.Refusals:
		return hasFields(body, "refusals")
	case *wire.Cluster:
		return hasFields(body, "cluster_id", "nodes")
	case *wire.Caller: // who the client is, and its permissions
		return hasFields(body, "principal", "acquire")
	case *wire.Transferred: // the answer to a hand-over of leadership
		return hasFields(body, "leader")
	case *wire.Joined:
		return hasFields(body, "joined")
	case *wire.MemberRemoved:
		return hasFields(body, "removed")
	case *wire.BackupSaved:
		return hasFields(body, "recorded")
	case *wire.Restored:
		return d.Restored
	}
	return false
}

// isAbridged reports whether body is a simplified answer, as a fake node in a test may send. It accepts two forms:
//
//   - The body has only fields of the document's type, and more than just "name".
//   - The body also has other fields, because the fake sends the same answer to every call. Then it needs at least one
//     field of the document's type, and a field whose name is typical of fencepost.
//
// A grant is never accepted without a fencing token.
func isAbridged(document any, body []byte) bool {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return false
	}
	if grant, ok := document.(*wire.Acquired); ok && grant.Token == 0 {
		return false
	}
	docType := reflect.TypeOf(document).Elem()
	if put, ok := document.(*wire.Put); ok && put.Version > 0 {
		docType = reflect.TypeFor[wire.Key]() // a fake may answer a put as it answers a get
	}
	knownFields := 0 // how many of the body's fields the document's type has
	for field := range docType.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if fields[name] != nil {
			knownFields++
		}
	}
	// The first form: all fields are known. There must be at least one, and "name" alone is not enough.
	if knownFields == len(fields) {
		return knownFields > 1 || knownFields == 1 && fields["name"] == nil
	}
	// The second form: the body also has unknown fields.
	typicalNames := []string{"cancelled", "expires_in_ms", "leases", "released", "restored", "ttl_ms", "watermark"}
	// None of these fields is a string in our API, so a string value doesn't count.
	isPresent := func(name string) bool { return fields[name] != nil && fields[name][0] != '"' }
	return knownFields > 0 && slices.ContainsFunc(typicalNames, isPresent)
}

// hasFields reports whether the JSON object in body has all the named fields. It parses body a second time, so
// isComplete avoids it for the frequent answers.
func hasFields(body []byte, names ...string) bool {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(body, &fields); err != nil {
		return false
	}
	for _, name := range names {
		if fields[name] == nil {
			return false
		}
	}
	return true
}

// judgeForeignAnswer handles a 200 that is not from a node: it marks the endpoint as failed, and returns the verdict
// Unknown, because a proxy may have forwarded the request. The error does not quote the body, which may echo our
// credentials. In its text, "not the API's" means "not from a fencepost node".
func (c *Caller) judgeForeignAnswer(node *endpoints.Endpoint, resp *http.Response, why error) result {
	c.Nodes.MarkFailed(node, endpoints.NoHint)
	return failed(retry.Unknown, requestSent, fmt.Errorf("answer is not the API's (%v): status 200 from %s", why, otherSender(node, resp)))
}
