package httpapi

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/invopop/jsonschema"

	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
)

var writeOpenAPI = flag.Bool("openapi", false, "write openapi.json anew")

// openapi.json follows from the table of operations, the structs of package wire and their
// comments, and the parameters and headers below.
func TestOpenAPIDocumentIsUpToDate(t *testing.T) {
	want := newDescription(t).document()
	if *writeOpenAPI {
		if err := os.WriteFile("openapi.json", want, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if !bytes.Equal(openAPIDocument, want) {
		t.Error("openapi.json is out of date: run 'make docs'")
	}
}

const apiDescription = "A change has one of three outcomes. It is done; or it is refused, and nothing changed; or its outcome is unknown (504), and it may have happened. " +
	"A 503 means that this attempt changed nothing, so retry it. Followers forward to the leader; watches and stale reads are answered by the node asked. A node that can't reach the leader forwards requests through its peers, including watches and backups.\n\n" +
	"Paths that are not listed answer 404 not_found, methods that are not listed 405 method_not_allowed with Allow. HEAD works where GET does. " +
	"Unknown or repeated fields and parameters, numbers that are not whole, and bytes after the document answer 400 with the field. " +
	"So does a Connection header that names another header of the request, such as If-Match. " +
	"10000.0 and 1e4 are whole, and a byte order mark is skipped. An optional field that is null counts as left out, unless that would switch off a check: " +
	"guard, lease and if_version of a transaction, and cluster_id and member of a join, answer 400.\n\n" +
	"Names of leases and keys have 1 to 512 bytes of UTF-8 without control characters, no space at the beginning or end, and no empty, \".\" or \"..\" segment. " +
	"In paths they are percent-encoded, but \"/\" needs no encoding, and they are never cleaned or normalized: use Unicode NFC. Numbers are whole and below 2^53.\n\n" +
	"If the cluster has permissions, all calls but those about health and this document need a bearer token or a client certificate. The token can also be the password of basic authentication."

const (
	anyText   = `{"type":"string"}`
	anyNumber = `{"type":"integer","format":"int64","minimum":0,"maximum":9007199254740991}`
	aToken    = `{"type":"integer","format":"int64","minimum":1,"maximum":9007199254740991}`
	aName     = `{"type":"string","minLength":1,"maxLength":512}`
	aFlag     = `{"type":"boolean","default":false}`
)

// parameters of requests. Those of the query are named by the operations that have them, and of
// the headers each belongs to the operations whose "METHOD path" begins with one of users.
var parameters = []struct{ name, in, users, schema, description string }{
	{"name", "path", "", aName, "Of the lease, the node or the state."},
	{"key", "path", "", aName, ""},
	{"file", "path", "", aName, ""},
	{"consistency", "query", "", `{"type":"string","enum":["linearizable","stale"],"default":"linearizable"}`, "stale: answered by the node asked. Fencepost-Lag-Ms then says how old it may be."},
	{"prefix", "query", "", `{"type":"string","maxLength":512}`, "Only leases and keys whose name begins so."},
	{"after", "query", "", `{"type":"string","maxLength":512}`, "Only names after this one."},
	{"limit", "query", "", `{"type":"integer","minimum":1,"maximum":1000,"default":100}`, "At most so many."},
	{"values", "query", "", aFlag, "With the values. A page then ends early when they get large."},
	{"ttl", "query", "", `{"type":"string","default":"1h"}`, "Of a lock, such as 90m or 1d. Each upload of the state starts it anew."},
	{"ID", "query", "", anyText, "Of the lock. Terraform adds it by itself."},
	{"back", "query", "", `{"type":"integer","minimum":0,"maximum":9,"default":0}`, "1: the state that the newest one has replaced, and so on."},
	{"earlier", "query", "", aFlag, "Only the earlier states: the newest stays."},
	{"kind", "query", "", `{"type":"array","items":{"type":"string","enum":["lease","kv","refused","refusal"]}}`, "Only these events; repeated or separated by commas. refusal is a deprecated alias of refused."},
	{"from", "query", "", anyNumber, "First index wanted; one that has not been reached is waited for. Without it and without Last-Event-ID: from now on."},
	{"since", "query", "", anyText, "Only what happened since then: a duration before now, such as 12h, or a time in RFC 3339. For a watch, from and Last-Event-ID go first."},
	{"renewals", "query", "", aFlag, "With renewals, which are many."},
	{"follow", "query", "", `{"type":"boolean","default":true}`, "false: the stream ends once you have had everything that was acknowledged before the request. A node that cannot catch up with the leader in 3 s answers 503."},
	{"force", "query", "", aFlag, "For operators: see the description of the call."},
	{"above", "query", "", `{"type":"integer","format":"int64","minimum":0,"maximum":8444249301319679}`, "No token afterwards is at or below this number."},
	{"confirm_jump", "query", "", aFlag, "Also if the restore uses up more than half of all tokens, because of above or the leader's clock. Without it that is refused, and nothing has changed."},
	{"Fencing-Token", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", aToken, "Token of the writer's lease. Without it: 428."},
	{"Fencing-Guard", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", `{"type":"string","enum":["latest","held"],"default":"latest"}`, "latest: the token must be on record. held: its lease must be live too."},
	{"Fencing-Lease", "header", "PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", aName, "The token must be this lease's. The name as it is, not percent-encoded."},
	{"Fencing-Open", "header", "PUT /v1/kv/", aFlag, "If this write creates the key, it belongs to no lease: any lease can change it, and the newest token wins."},
	{"If-Match", "header", "GET /v1/kv/ PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", anyText, "The key must have this version, in double quotes; *: any value. A read can list several."},
	{"If-None-Match", "header", "GET /v1/kv/ PUT /v1/kv/ DELETE /v1/kv/ POST /v1/kv/", `{"type":"string","anyOf":[{"enum":["*"]},{"pattern":"\"[^\"]*\""}]}`, "*: the key must have no value. A read can list versions instead, also weak ones, and gets 304 if the key has one of them."},
	{"Last-Event-ID", "header", "GET /v1/watch", anyNumber, "Resumes after this index, whatever from says."},
	{"Idempotency-Key", "header", "POST /v1/ PUT /v1/ DELETE /v1/ DELETE /tf/", `{"type":"string","minLength":1,"maxLength":128,"pattern":"^[!-~]+$"}`,
		"Repeated within ten minutes, the request is applied once, and the repetition is told that outcome. A 504 tells the key that the node made if the request had none. " +
			"Such a key contains .fencepost-until- and the time at which it expires: do not use this form for keys of your own."},
	{"Fencepost-Route", "header", "POST /v1/ PUT /v1/ DELETE /v1/ GET /v1/leases GET /v1/kv GET /v1/cluster", `{"type":"string","enum":["local"]}`, "local: a follower redirects to the leader instead of forwarding."},
}

// headers of answers: of all, or of those with one of the statuses.
var headers = []struct{ name, statuses, schema, description string }{
	{"Fencepost-Node", "", anyText, "Name of the node that answered."},
	{"Fencepost-Leader", "", anyText, "URL of the leader, if known."},
	{"Fencepost-Index", "", anyNumber, "Index that the answer reflects."},
	{"Fencepost-Cluster", "", anyText, "Id of the cluster, if known."},
	{"Fencepost-Lag-Ms", "200", anyNumber, "Of a stale read: time since the node last heard from the leader."},
	{"X-Request-Id", "", anyText, "The client's, if it had up to 64 safe characters, else made."},
	{"Fencepost-Clock-Ms", "101", anyNumber, "The cluster clock."},
	{"Location", "307", anyText, "The same path and query at the leader."},
	{"Retry-After", "429 503", anyNumber, "In seconds. Absent under /tf/, so that Terraform uses its own backoff."},
	{"Idempotency-Key", "504", anyText, "Key to repeat the request with: the client's, or one that the server made, which can be used for at least 30 s more. Absent for renewals and joins, which may be repeated freely."},
}

type object = map[string]any

// otherMethods has the operations whose methods OpenAPI 3.1 doesn't know. In 3.2 it has no "x-".
const otherMethods = "x-additionalOperations"

// description makes the OpenAPI document.
type description struct {
	t         *testing.T
	reflector jsonschema.Reflector
	constants []constant
	schemas   object
	responses object
}

// constant is a text constant of package wire, with the comment behind it.
type constant struct{ name, value, comment string }

func newDescription(t *testing.T) *description {
	d := &description{t: t, schemas: object{}, responses: object{}}
	d.reflector = jsonschema.Reflector{Anonymous: true, Mapper: wholeNumbers}
	if err := d.reflector.AddGoComments("fencepost/httpapi", "wire", jsonschema.WithFullComment()); err != nil {
		t.Fatal(err)
	}
	for key, comment := range d.reflector.CommentMap {
		d.reflector.CommentMap[key] = strings.ReplaceAll(comment, "\n", " ")
	}
	files, err := filepath.Glob("wire/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if c, ok := n.(*ast.ValueSpec); ok && len(c.Values) == 1 && c.Doc == nil { // one with a comment above it is special
				if text, ok := c.Values[0].(*ast.BasicLit); ok && text.Kind == token.STRING {
					value, _ := strconv.Unquote(text.Value)
					d.constants = append(d.constants, constant{c.Names[0].Name, value, strings.TrimSpace(c.Comment.Text())})
				}
			}
			return true
		})
	}
	return d
}

// wholeNumbers are below 2^53, so that every JSON reader has them exactly.
func wholeNumbers(t reflect.Type) *jsonschema.Schema {
	if t.Kind() != reflect.Uint64 {
		return nil
	}
	return &jsonschema.Schema{Type: "integer", Format: "int64", Minimum: "0", Maximum: json.Number(strconv.Itoa(wire.MaxNumber))}
}

func (d *description) document() []byte {
	paths := object{}
	for _, o := range descriptions() {
		if paths[o.path] == nil {
			paths[o.path] = object{}
		}
		if o.method != methodLock && o.method != methodUnlock {
			paths[o.path].(object)[strings.ToLower(o.method)] = d.operation(o)
			continue
		}
		if paths[o.path].(object)[otherMethods] == nil {
			paths[o.path].(object)[otherMethods] = object{}
		}
		paths[o.path].(object)[otherMethods].(object)[o.method] = d.operation(o)
	}
	d.schema(reflect.TypeFor[wire.Event]())
	d.schema(reflect.TypeFor[wire.Compacted]())
	d.schema(reflect.TypeFor[wire.StreamRequest]())
	d.schema(reflect.TypeFor[wire.StreamAnswer]())
	all, answered := object{}, object{}
	for _, p := range parameters {
		all[p.name] = object{"name": p.name, "in": p.in, "required": p.in == "path", "description": p.description, "schema": json.RawMessage(p.schema)}
	}
	for _, h := range headers {
		answered[h.name] = object{"description": h.description, "schema": json.RawMessage(h.schema)}
	}
	info := object{"title": "fencepost", "version": "v1", "summary": "Replicated leases with fencing tokens, and guarded keys.", "description": apiDescription}
	document := fmt.Sprintf(`{"openapi":"3.1.0","info":%s,"servers":[{"url":"/"}],"paths":%s,"components":{"schemas":%s,"responses":%s,"parameters":%s,"headers":%s}}`,
		d.json(info), d.lines(paths), d.lines(d.schemas), d.lines(d.responses), d.lines(all), d.lines(answered))
	return []byte(strings.ReplaceAll(document, "#/$defs/", "#/components/schemas/") + "\n")
}

// lines has each member in a line of its own, so that differences can be read.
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
		d.t.Fatal(err)
	}
	return strings.TrimSpace(b.String())
}

func (d *description) operation(o described) object {
	made := object{"operationId": o.id, "tags": []string{o.tag}, "summary": o.summary, "parameters": d.parametersOf(o)}
	if o.description != "" {
		made["description"] = o.description
	}
	if o.request != nil {
		made["requestBody"] = object{"required": o.id != "transfer", "content": d.content(o.request)}
	}
	if o.answer == nil && o.id != "stream" {
		made["responses"] = object{"307": object{"description": "To /ui/.", "headers": headersOf("307")}}
		return made
	}
	answer := d.content(o.answer)
	if o.id == "getKey" {
		answer["*/*"] = object{} // the value as it is
	}
	responses := object{"200": object{"description": "Done.", "headers": headersOf("200"), "content": answer}}
	codes := append([]wire.Code{wire.CodeInvalidRequest, wire.CodeUnauthenticated, wire.CodeForbidden, wire.CodeInternal, wire.CodeNoLeader, wire.CodeShuttingDown, wire.CodeOverloaded, wire.CodeNotReady, wire.CodeTooManyRequests}, o.problems...)
	if o.method != http.MethodGet {
		codes = append(codes, wire.CodeTooLarge, wire.CodeOutcomeUnknown)
	}
	if o.tag == "Terraform" && (o.method == http.MethodGet || o.method == http.MethodDelete) {
		codes = append(codes, wire.CodeMethod)
	}
	if o.id == "stream" {
		delete(responses, "200")
		responses["101"] = object{"description": "The stream is open.", "headers": headersOf("101")}
	}
	if o.id == "getKey" {
		responses["304"] = object{"description": "The key has a version that If-None-Match lists.", "headers": headersOf("304")}
	}
	if o.method == methodLock {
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
	if o.method != http.MethodGet || strings.Contains(o.query, " consistency ") && o.tag != "History" {
		responses["307"] = object{"description": "With Fencepost-Route: local, at a follower: the leader has the answer.", "headers": headersOf("307")}
	}
	made["responses"] = responses
	return made
}

func (d *description) parametersOf(o described) []object {
	uses := []object{}
	for _, p := range parameters {
		used := strings.Contains(o.path, "{"+p.name+"}") || strings.Contains(o.query, " "+p.name+" ")
		for user := range slices.Chunk(strings.Fields(p.users), 2) {
			used = used || user[0] == o.method && strings.HasPrefix(o.path, user[1])
		}
		if used {
			uses = append(uses, object{"$ref": "#/components/parameters/" + p.name})
		}
	}
	return uses
}

func headersOf(status string) object {
	has := object{}
	for _, h := range headers {
		if h.statuses == "" || strings.Contains(h.statuses, status) {
			has[h.name] = object{"$ref": "#/components/headers/" + h.name}
		}
	}
	return has
}

// content is that of an example, or of a media type.
func (d *description) content(example any) object {
	if example == nil {
		return nil
	}
	if media, ok := example.(string); ok {
		return object{media: object{}}
	}
	return object{contentTypeJSON: object{"schema": d.schema(reflect.TypeOf(example)), "example": json.RawMessage(new(document.Encoder).Append(nil, example))}}
}

// problem is an answer with one of several codes of a status.
func (d *description) problem(status int, codes []wire.Code) object {
	var names, titles []string
	var schemas []object
	for _, c := range codes {
		name := ""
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

// problemOf is the schema of a problem with a code: of the fields of wire.Problem, those that it has.
func (d *description) problemOf(code wire.Code) *jsonschema.Schema {
	problem := reflect.TypeFor[wire.Problem]()
	s := d.reflect(problem)
	for f := range problem.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch codes := strings.Fields(f.Tag.Get("codes")); {
		case slices.Contains(codes, string(code)):
			s.Required = append(s.Required, name)
		case len(codes) > 0 && !slices.Contains(codes, string(code)+"?"):
			s.Properties.Delete(name)
		case name == "code":
			s.Properties.Value(name).Enum = []any{code}
		}
	}
	_, s.Description = code.HTTP()
	return s
}

// schema refers to the schema of a struct of package wire, and makes it and those of the structs in it.
func (d *description) schema(t reflect.Type) object {
	if d.schemas[t.Name()] == nil {
		d.schemas[t.Name()] = d.reflect(t)
		for f := range t.Fields() {
			inner := f.Type
			if k := inner.Kind(); k == reflect.Slice || k == reflect.Pointer {
				inner = inner.Elem()
			}
			if inner.Kind() == reflect.Struct {
				d.schema(inner)
			}
		}
	}
	return object{"$ref": "#/components/schemas/" + t.Name()}
}

func (d *description) reflect(t reflect.Type) *jsonschema.Schema {
	s := d.reflector.ReflectFromType(t).Definitions[t.Name()]
	d.addConstants(t, s)
	return s
}

// addConstants lists the values of fields that have a tag enum: the constants of package wire
// whose names begin so.
func (d *description) addConstants(t reflect.Type, s *jsonschema.Schema) {
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		property, ok := s.Properties.Get(name)
		if !ok {
			continue
		}
		if property.Default != nil { // so it may be left out
			s.Required = slices.DeleteFunc(s.Required, func(r string) bool { return r == name })
		}
		prefix := f.Tag.Get("enum")
		for _, c := range d.constants {
			if prefix != "" && strings.HasPrefix(c.name, prefix) {
				property.Enum = append(property.Enum, c.value)
				if c.comment != "" {
					property.Description = strings.TrimSpace(property.Description + " " + c.value + ": " + c.comment + ".")
				}
			}
		}
	}
}
