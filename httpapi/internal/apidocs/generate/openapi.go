package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"fencepost/httpapi/internal/apidocs"
	"fencepost/httpapi/wire"
)

// This file builds the OpenAPI document. A description, d, has the API's calls, and collects the schemas and responses
// that the document refers to, and the errors. A call's Request and Answer are its example bodies, or nil if it has
// none. Its Problems are its own error codes, and its Tag is its section in the reference.

type object = map[string]any

// otherMethods is the field for operations whose methods OpenAPI 3.1 doesn't know. OpenAPI 3.2 has it without the
// "x-".
const otherMethods = "x-additionalOperations"

// openAPI makes openapi.json.
func openAPI(src *source) (string, error) {
	d := newDescription(src)
	text := d.document()
	return text, errors.Join(d.errs...)
}

// document returns the whole OpenAPI document as JSON.
func (d *description) document() string {
	paths := object{}
	for _, o := range d.calls {
		if paths[o.Path] == nil {
			paths[o.Path] = object{}
		}
		if o.Method != apidocs.MethodLock && o.Method != apidocs.MethodUnlock {
			paths[o.Path].(object)[strings.ToLower(o.Method)] = d.operation(o)
			continue
		}
		if paths[o.Path].(object)[otherMethods] == nil {
			paths[o.Path].(object)[otherMethods] = object{}
		}
		paths[o.Path].(object)[otherMethods].(object)[o.Method] = d.operation(o)
	}
	// Register the schemas of the messages in watches, mirrors and streams, which are no call's body.
	d.schema(reflect.TypeFor[wire.Event]())
	d.schema(reflect.TypeFor[wire.Compacted]())
	d.schema(reflect.TypeFor[wire.Changes]())
	d.schema(reflect.TypeFor[wire.StreamRequest]())
	d.schema(reflect.TypeFor[wire.StreamAnswer]())
	// all gets the parameters of requests, and answered gets the headers of answers.
	all, answered := object{}, object{}
	for _, p := range apidocs.Parameters() {
		all[p.Name] = object{"name": p.Name, "in": p.In, "required": p.In == "path", "description": p.Description, "schema": json.RawMessage(p.Schema)}
	}
	for _, h := range apidocs.Headers() {
		answered[h.Name] = object{"description": h.Description, "schema": json.RawMessage(h.Schema)}
	}
	schemes, alternatives := security()
	info := object{"title": "fencepost", "version": "v1", "summary": "Replicated leases with fencing tokens, and guarded keys.", "description": apidocs.Conventions}
	document := fmt.Sprintf(`{"openapi":"3.1.0","info":%s,"servers":[{"url":"/"}],"security":%s,"paths":%s,"components":{"schemas":%s,"responses":%s,"parameters":%s,"headers":%s,"securitySchemes":%s}}`,
		d.json(info), d.json(alternatives), d.lines(paths), d.lines(d.schemas), d.lines(d.responses), d.lines(all), d.lines(answered), d.lines(schemes))
	// The schema library refers to schemas under $defs, but OpenAPI keeps them under components.
	return strings.ReplaceAll(document, "#/$defs/", "#/components/schemas/") + "\n"
}

// security returns the ways to authenticate, by name, and OpenAPI's list of alternatives, of which a request must
// satisfy one. The last alternative is empty, because a cluster without permissions needs no credentials.
func security() (schemes object, alternatives []object) {
	schemes = object{}
	for _, scheme := range apidocs.SecuritySchemes() {
		schemes[scheme.Name] = scheme
		alternatives = append(alternatives, object{scheme.Name: []string{}})
	}
	withoutPermissions := object{}
	return schemes, append(alternatives, withoutPermissions)
}

// lines encodes o as JSON with each member on its own line, so that diffs are readable.
func (d *description) lines(o object) string {
	var members []string
	for _, name := range slices.Sorted(maps.Keys(o)) {
		members = append(members, d.json(name)+":"+d.json(o[name]))
	}
	return "{\n" + strings.Join(members, ",\n") + "\n}"
}

func (d *description) json(v any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		d.errs = append(d.errs, err)
	}
	return strings.TrimSpace(b.String())
}

// operation returns the OpenAPI operation object for a call, with its parameters, body and possible responses.
func (d *description) operation(o call) object {
	made := object{"operationId": o.ID, "tags": []string{o.Tag}, "summary": o.Summary, "parameters": d.parametersOf(o)}
	if o.Description != "" {
		made["description"] = o.Description
	}
	if o.permission == "everybody" {
		made["security"] = []object{} // the call needs no credentials
	}
	if o.Request != nil {
		optional := o.ID == "transfer" || o.ID == "cancel" || o.ID == "putState"
		made["requestBody"] = object{"required": !optional, "content": d.requestContent(o.Request)}
	}
	if o.Answer == nil && o.Upgrade == "" { // the calls that only redirect to the web page
		made["responses"] = object{"307": object{"description": "To /ui/.", "headers": headersOf("307")}}
		return made
	}
	answer := d.content(o.Answer)
	if o.ID == "getKey" {
		answer = d.keyContent(o.Answer) // the bare value, or a JSON document about it
	}
	responses := object{"200": object{"description": "Done.", "headers": headersOf("200"), "content": answer}}
	// Every call can fail with these codes, in addition to its own.
	codes := append([]wire.Code{wire.CodeInvalidRequest, wire.CodeUnauthenticated, wire.CodeForbidden, wire.CodeInternal, wire.CodeNoLeader, wire.CodeShuttingDown, wire.CodeOverloaded, wire.CodeNotReady, wire.CodeTooManyRequests}, o.Problems...)
	if o.Method != http.MethodGet {
		codes = append(codes, wire.CodeTooLarge, wire.CodeOutcomeUnknown)
	}
	if o.Tag == "Terraform" && (o.Method == http.MethodGet || o.Method == http.MethodDelete) {
		codes = append(codes, wire.CodeMethod)
	}
	if o.Upgrade != "" {
		delete(responses, "200")
		responses["101"] = object{"description": "The " + o.ID + " is open.", "headers": headersOf("101")}
	}
	if o.ID == "getKey" {
		responses["304"] = object{"description": "The key has a version that If-None-Match lists.", "headers": headersOf("304")}
	}
	if o.Method == apidocs.MethodLock {
		responses["423"] = object{"description": "Somebody else has the lock.", "headers": headersOf("423"), "content": answer}
	}
	byStatus := map[int][]wire.Code{}
	for _, c := range codes {
		if status, _ := c.HTTP(); !slices.Contains(byStatus[status], c) {
			byStatus[status] = append(byStatus[status], c)
		}
	}
	for status, codes := range byStatus {
		responses[strconv.Itoa(status)] = d.problem(status, codes)
	}
	// A follower may redirect the calls that need the leader: all changes, and the reads that take the parameter
	// consistency, except those of the history.
	if o.Method != http.MethodGet || strings.Contains(o.query, " consistency ") && o.Tag != "History" {
		responses["307"] = object{"description": "With Fencepost-Route: local, at a follower: the leader has the answer.", "headers": headersOf("307")}
	}
	made["responses"] = responses
	return made
}

// parametersOf returns references to a call's parameters: those that its path or its list of query parameters names,
// and the headers that apply to it.
func (d *description) parametersOf(o call) []object {
	uses := []object{}
	for _, p := range apidocs.Parameters() {
		used := strings.Contains(o.Path, "{"+p.Name+"}") || strings.Contains(o.query, " "+p.Name+" ")
		// p.Users lists the calls that take a header, as pairs of a method and a path prefix.
		for user := range slices.Chunk(strings.Fields(p.Users), 2) {
			used = used || user[0] == o.Method && strings.HasPrefix(o.Path, user[1])
		}
		if used {
			uses = append(uses, object{"$ref": "#/components/parameters/" + p.Name})
		}
	}
	return uses
}

// headersOf returns references to the headers that an answer with this status can have.
func headersOf(status string) object {
	has := object{}
	for _, h := range apidocs.Headers() {
		if h.Statuses == "" || strings.Contains(h.Statuses, status) {
			has[h.Name] = object{"$ref": "#/components/headers/" + h.Name}
		}
	}
	return has
}

// problem registers the error response for codes, which all have this status, and returns a reference to it.
func (d *description) problem(status int, codes []wire.Code) object {
	var names, titles []string
	var schemas []object
	for _, c := range codes {
		name := "" // the code in camel case: lease_held becomes LeaseHeld
		for word := range strings.SplitSeq(string(c), "_") {
			name += strings.ToUpper(word[:1]) + word[1:]
		}
		_, title := c.HTTP()
		names, titles = append(names, name), append(titles, title+".")
		schemas = append(schemas, object{"$ref": "#/components/schemas/" + name + "Problem"})
		d.schemas[name+"Problem"] = d.problemOf(c)
	}
	name, schema := strings.Join(names, "Or"), schemas[0]
	if len(schemas) > 1 {
		schema = object{"oneOf": schemas}
	}
	d.responses[name] = object{
		"description": strings.Join(titles, " "), "headers": headersOf(strconv.Itoa(status)),
		"content": object{wire.ContentTypeProblem: object{"schema": schema}},
	}
	return object{"$ref": "#/components/responses/" + name}
}
