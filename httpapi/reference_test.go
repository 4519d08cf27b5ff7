package httpapi

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/invopop/jsonschema"

	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testdocs"
)

// apiPage generates the API reference, from the same sources as the OpenAPI document.
type apiPage struct {
	*testdocs.Page
	*description
}

func TestReferenceOfTheAPI(t *testing.T) {
	p := apiPage{testdocs.New("HTTP API", "httpapi/reference_test.go"), newDescription(t)}
	p.Text("[Conventions](#conventions) · [Error codes](#error-codes) · [Events](#events) · [Parameters](#parameters) · " +
		"[Response headers](#response-headers) · [Documents](#documents) · [Limits](limits.md)")
	p.index()
	p.Text("## Conventions\n\n" + apiDescription)
	p.Text("The examples use `URL=http://127.0.0.1:7001`. Replace token 41 with the one that your acquire returned.")
	p.errorCodes()
	var tags []string
	for _, o := range descriptions() {
		if !slices.Contains(tags, o.tag) {
			tags = append(tags, o.tag)
		}
	}
	for _, tag := range tags {
		p.Text("## " + tag)
		for _, o := range descriptions() {
			if o.tag == tag {
				p.call(o)
			}
		}
	}
	p.Text("## Events\n\nThe data of each is an " + p.link(wire.Event{}) + ".")
	p.constantTable("event", "Event")
	p.Row("`"+wire.EventCompacted+"`", "the watch fell behind and ends: list again. Its data is a "+p.link(wire.Compacted{}))
	p.parametersAndHeaders()
	p.documents()
	p.Check(t, "../docs/reference/http-api.md")
}

// index lists the calls. Permissions are functions, so their names come from the source.
func (p apiPage) index() {
	source, err := os.ReadFile("operations.go")
	if err != nil {
		p.t.Fatal(err)
	}
	needs := regexp.MustCompile(`need: (?:\w+\(access\.)?(\w+)`).FindAllStringSubmatch(string(source), -1)
	if len(needs) != len(descriptions()) {
		p.t.Fatalf("operations.go has %d permissions for %d calls", len(needs), len(descriptions()))
	}
	words := strings.NewReplacer("everybody", "none", "known", "any principal", "each", "checked for each name", "backingup", "backup, or admin", "lookingback", "read, or watch", "releasing", "acquire, or admin", "nodes", "a node, or admin")
	punctuation := regexp.MustCompile(`[^a-z0-9-]`)
	seen := map[string]int{}
	p.Table("call", "purpose", "[permission](permissions.md#what-a-principal-may-do)")
	for i, o := range descriptions() {
		anchor := punctuation.ReplaceAllString(strings.ToLower(o.method+"-"+o.path), "")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor += "-" + strconv.Itoa(seen[anchor]-1)
		}
		function := strings.ToLower(needs[i][1])
		permission := words.Replace(function)
		if permission == function && !slices.Contains(access.Actions(), access.Action(function)) {
			p.t.Errorf("%s %s needs %s, which is no permission: add words for it above", o.method, o.path, needs[i][1])
		}
		p.Row(fmt.Sprintf("[`%s %s`](#%s)", o.method, o.path, anchor), o.summary, permission)
	}
}

func (p apiPage) errorCodes() {
	p.Text("## Error codes\n\nAn error is a " + p.link(wire.Problem{}) + " (`" + wire.ContentTypeProblem + "`). Branch on its `code`. " +
		"[P10](promises.md#p10-honest-answers) says what each status means for a retry.")
	var rows [][]string
	for _, c := range p.constants {
		if !strings.HasPrefix(c.name, "Code") {
			continue
		}
		if c.comment == "" {
			p.t.Errorf("wire.%s needs a comment behind it that says what it means; then run 'make docs'", c.name)
		}
		status, _ := wire.Code(c.value).HTTP()
		rows = append(rows, []string{strconv.Itoa(status), "`" + c.value + "`", c.comment})
	}
	slices.SortFunc(rows, slices.Compare)
	p.Table("status", "code", "meaning")
	for _, row := range rows {
		p.Row(row...)
	}
	p.Text("`lease_lost`, `stale_token`, the refusal of a revoked waiter and some events have a `reason`:")
	p.constantTable("reason", "Reason")
}

func (p apiPage) constantTable(column, prefix string) {
	p.Table(column, "meaning")
	for _, c := range p.constants {
		if strings.HasPrefix(c.name, prefix) {
			p.Row("`"+c.value+"`", c.comment)
		}
	}
}

func (p apiPage) call(o described) {
	p.Text("### `" + o.method + " " + o.path + "`")
	p.Text(strings.TrimSpace(strings.Replace(o.summary+". ", "?.", "?", 1) + o.description))
	if o.id == "stream" {
		p.Text("See [Streams](stream.md), " + p.link(wire.StreamRequest{}) + " and " + p.link(wire.StreamAnswer{}) + ".")
	}
	p.Code("console", exampleOf(o).transcript())
	var facts, names, codes []string
	for _, use := range p.parametersOf(o) {
		name := strings.TrimPrefix(use["$ref"].(string), "#/components/parameters/")
		if !strings.Contains(o.path, "{"+name+"}") {
			names = append(names, "`"+name+"`")
		}
	}
	for _, c := range o.problems {
		codes = append(codes, "`"+string(c)+"`")
	}
	for _, fact := range [][2]string{
		{"Request", p.link(o.request)}, {"Response", p.link(o.answer)},
		{"[Parameters](#parameters)", strings.Join(names, ", ")}, {"Specific [errors](#error-codes)", strings.Join(codes, ", ")},
	} {
		if fact[1] != "" {
			facts = append(facts, "- "+fact[0]+": "+fact[1])
		}
	}
	p.Text(strings.Join(facts, "\n"))
}

// link names a body's media type, or links to its document and has that listed.
func (p apiPage) link(body any) string {
	switch body := body.(type) {
	case nil:
		return ""
	case string:
		return "`" + body + "`"
	}
	p.schema(reflect.TypeOf(body))
	return documentLink(reflect.TypeOf(body).Name())
}

func documentLink(name string) string {
	return fmt.Sprintf("[%s](#%s-document)", name, strings.ToLower(name))
}

func (p apiPage) parametersAndHeaders() {
	p.Text("## Parameters")
	p.Table("name", "in", "type", "meaning")
	for _, q := range parameters {
		var s jsonschema.Schema
		if err := json.Unmarshal([]byte(q.schema), &s); err != nil {
			p.t.Fatal(err)
		}
		if q.in != "path" {
			p.Row("`"+q.name+"`", q.in, describeSchema(&s), q.description)
		}
	}
	p.Text("## Response headers")
	p.Table("name", "only with status", "meaning")
	for _, h := range headers {
		p.Row("`"+h.name+"`", h.statuses, h.description)
	}
}

func (p apiPage) documents() {
	p.Text("## Documents\n\nFields in **bold** are required in requests, and always present in responses.")
	for _, name := range slices.Sorted(maps.Keys(p.schemas)) {
		s := p.schemas[name].(*jsonschema.Schema)
		p.Text("### " + name + " document")
		if name != "Problem" { // its comment is about the Go type
			p.Text(s.Description)
		}
		p.Table("field", "type", "meaning")
		for field := s.Properties.Oldest(); field != nil; field = field.Next() {
			label := "`" + field.Key + "`"
			if slices.Contains(s.Required, field.Key) {
				label = "**" + label + "**"
			}
			kind, meaning := describeSchema(field.Value), field.Value.Description
			switch {
			case field.Key == "reason" && len(field.Value.Enum) > 0 && name != "Gap": // a gap has reasons of its own
				kind, meaning = "string", "See the [reasons](#error-codes)."
			case name == "Event" && field.Key == "kind":
				kind, meaning = "string", "See the [events](#events)."
			}
			p.Row(label, kind, meaning)
		}
	}
}

func describeSchema(s *jsonschema.Schema) string {
	text := s.Type
	switch {
	case s.Ref != "":
		return documentLink(strings.TrimPrefix(s.Ref, "#/$defs/"))
	case s.Items != nil:
		return "list of " + describeSchema(s.Items)
	case len(s.Enum) > 0:
		var values []string
		for _, v := range s.Enum {
			values = append(values, fmt.Sprintf("`%v`", v))
		}
		text = strings.Join(values, ", ")
	case s.Maximum != "" && s.Maximum.String() != strconv.Itoa(wire.MaxNumber):
		text = fmt.Sprintf("%s to %s", s.Minimum, s.Maximum)
	}
	if s.Default != nil {
		text += fmt.Sprintf("; default `%v`", s.Default)
	}
	return text
}
