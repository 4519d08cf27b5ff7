package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/invopop/jsonschema"

	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/apidocs"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/markdown"
)

// apiPage generates the API reference, from the same sources as the OpenAPI document. The Page provides Text, Table,
// Row and Code, which append Markdown. The description has the API's calls and package wire's constants, and collects
// the schemas that the page refers to, and the errors (errs).
type apiPage struct {
	*markdown.Page
	*description
}

// apiReference makes docs/reference/http-api.md.
func apiReference(src *source) (string, error) {
	// New takes the page's title, and where the page says that it is generated from.
	p := apiPage{markdown.New("HTTP API", "httpapi/internal/apidocs"), newDescription(src)}
	p.Text("[Conventions](#conventions) · [Error codes](#error-codes) · [Events](#events) · [Parameters](#parameters) · " +
		"[Response headers](#response-headers) · [Documents](#documents) · [Limits](limits.md)")
	p.index()
	p.Text("## Conventions\n\n" + apidocs.Conventions)
	p.Text("The examples use `URL=http://127.0.0.1:7001`. Replace token 41 with the one that your acquire returned with status 200. Start with the [guide](../guide/http.md).")
	p.errorCodes()
	var tags []string // the sections, in the order of their first calls
	for _, o := range p.calls {
		if !slices.Contains(tags, o.Tag) {
			tags = append(tags, o.Tag)
		}
	}
	for _, tag := range tags {
		p.Text("## " + tag)
		for _, o := range p.calls {
			if o.Tag == tag {
				p.call(o)
			}
		}
	}
	p.Text("## Events\n\nThe data of each is an " + p.link(wire.Event{}) + ".")
	p.constantTable("event", "Event")
	p.Row("`"+wire.EventCompacted+"`", "the watch fell behind and ends: list again. Its data is a "+p.link(wire.Compacted{}))
	p.Text("A mirror has its own events, whose data is a " + p.link(wire.Changes{}) + ".")
	p.parametersAndHeaders()
	p.documents()
	return p.String(), errors.Join(p.errs...)
}

// index writes the table of all calls, with the permission that each needs.
func (p apiPage) index() {
	// o.permission is the name of an action, such as Read, or of a function of httpapi that decides who may make the
	// call. words translates the lower-cased names of those functions for the reader.
	words := strings.NewReplacer("everybody", "none", "known", "any principal", "each", "checked for each name", "backingup", "backup, or admin", "lookingback", "read, or watch", "mirroring", "read and watch", "releasing", "acquire, or admin", "onlynodes", "a node", "nodes", "a node, or admin")
	punctuation := regexp.MustCompile(`[^a-z0-9-]`)
	seen := map[string]int{}
	p.Table("call", "purpose", "[permission](permissions.md#what-a-principal-may-do)")
	for _, o := range p.calls {
		// Build the anchor that GitHub gives the call's heading. Repeated anchors get -1, -2 and so on.
		anchor := punctuation.ReplaceAllString(strings.ToLower(o.Method+"-"+o.Path), "")
		seen[anchor]++
		if seen[anchor] > 1 {
			anchor += "-" + strconv.Itoa(seen[anchor]-1)
		}
		function := strings.ToLower(o.permission)
		permission := words.Replace(function)
		// A name that words has not translated must be an action.
		if permission == function && !slices.Contains(access.Actions(), access.Action(function)) {
			p.errs = append(p.errs, fmt.Errorf("%s %s needs %s, which is no permission: add words for it above", o.Method, o.Path, o.permission))
		}
		p.Row(fmt.Sprintf("[`%s %s`](#%s)", o.Method, o.Path, anchor), o.Summary, permission)
	}
}

func (p apiPage) errorCodes() {
	p.Text("## Error codes\n\nAn error is a " + p.link(wire.Problem{}) + " (`" + wire.ContentTypeProblem + "`). Branch on its `code`. " +
		"[P10](promises.md#p10-honest-answers) says what each status means for a retry.")
	var rows [][]string
	for _, c := range p.constants {
		if !strings.HasPrefix(c.Name, "Code") {
			continue
		}
		if c.Comment == "" {
			p.errs = append(p.errs, fmt.Errorf("wire.%s needs a comment behind it that says what it means; then run 'make docs'", c.Name))
		}
		status, _ := wire.Code(c.Value).HTTP()
		rows = append(rows, []string{strconv.Itoa(status), "`" + c.Value + "`", c.Comment})
	}
	slices.SortFunc(rows, slices.Compare)
	p.Table("status", "code", "meaning")
	for _, row := range rows {
		p.Row(row...)
	}
	p.Text("`lease_lost`, `stale_token`, the refusal of a revoked waiter and some events have a `reason`:")
	p.constantTable("reason", "Reason")
}

// constantTable writes a table of the constants of package wire whose names begin with prefix. column is the heading
// above their values.
func (p apiPage) constantTable(column, prefix string) {
	p.Table(column, "meaning")
	for _, c := range p.constants {
		if strings.HasPrefix(c.Name, prefix) {
			p.Row("`"+c.Value+"`", c.Comment)
		}
	}
}

// call writes the section of one call: its description, an example, and a list of its bodies, parameters and errors.
func (p apiPage) call(o call) {
	p.Text("### `" + o.Method + " " + o.Path + "`")
	// End the summary with a full stop, unless it is a question.
	p.Text(strings.TrimSpace(strings.Replace(o.Summary+". ", "?.", "?", 1) + o.Description))
	if o.ID == "stream" {
		p.Text("See [Streams](stream.md), " + p.link(wire.StreamRequest{}) + " and " + p.link(wire.StreamAnswer{}) + ".")
	}
	p.Code("console", o.Example().Transcript())
	var facts, names, codes []string
	// parametersOf returns OpenAPI references. List their names, except those that the path already shows.
	for _, use := range p.parametersOf(o) {
		name := strings.TrimPrefix(use["$ref"].(string), "#/components/parameters/")
		if !strings.Contains(o.Path, "{"+name+"}") {
			names = append(names, "`"+name+"`")
		}
	}
	for _, c := range o.Problems {
		codes = append(codes, "`"+string(c)+"`")
	}
	for _, fact := range [][2]string{
		{"Request", p.link(o.Request)}, {"Response", p.link(o.Answer)},
		{"[Parameters](#parameters)", strings.Join(names, ", ")}, {"Specific [errors](#error-codes)", strings.Join(codes, ", ")},
	} {
		if fact[1] != "" {
			facts = append(facts, "- "+fact[0]+": "+fact[1])
		}
	}
	p.Text(strings.Join(facts, "\n"))
}

// link returns Markdown for a body, which is nil (no body), a media type as a string, or a struct of package wire. For
// a struct, it returns a link to its schema, and registers that schema, so that the section "Documents" lists it.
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
	for _, q := range apidocs.Parameters() {
		var s jsonschema.Schema
		if err := json.Unmarshal([]byte(q.Schema), &s); err != nil {
			p.errs = append(p.errs, fmt.Errorf("the schema of parameter %s: %w", q.Name, err))
		}
		if q.In != "path" {
			p.Row("`"+q.Name+"`", q.In, describeSchema(&s), q.Description)
		}
	}
	p.Text("## Response headers")
	p.Table("name", "only with status", "meaning")
	for _, h := range apidocs.Headers() {
		p.Row("`"+h.Name+"`", h.Statuses, h.Description)
	}
}

// documents writes a table of fields for each schema that link has registered.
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
			// Reasons and event kinds have their own tables, so link to those. The reasons of wire.Gap are other ones.
			case field.Key == "reason" && len(field.Value.Enum) > 0 && name != "Gap":
				kind, meaning = "string", "See the [reasons](#error-codes)."
			case name == "Event" && field.Key == "kind":
				kind, meaning = "string", "See the [events](#events)."
			}
			if meaning == "" {
				p.errs = append(p.errs, fmt.Errorf("the field %s of wire.%s needs a comment that says what it means; then run 'make docs'", field.Key, name))
			}
			p.Row(label, kind, meaning)
		}
	}
}

// describeSchema returns the text for a table's column "type".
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
	case s.Maximum != "" && s.Maximum.String() != strconv.Itoa(wire.MaxNumber): // a range narrower than that of all numbers
		text = fmt.Sprintf("%s to %s", s.Minimum, s.Maximum)
	}
	if s.Default != nil {
		text += fmt.Sprintf("; default `%v`", s.Default)
	}
	return text
}
