// Package wire defines what fencepost's HTTP API sends: the JSON bodies ("documents"), the names of headers, and the
// codes of errors ("problems"). The server and the Go client share it, so it depends only on the standard library.
//
// Durations are whole milliseconds, in fields whose names end in "_ms". Tokens, versions and indexes are below 2^53,
// so that every JSON parser reads them exactly.
//
// In a request, an optional field may be omitted, which selects its default. The Go types omit it if it has the zero
// value. In an answer, every field is present even if it is zero, unless its tag says omitzero or omitempty.
//
// The comments on the types and fields, and those at the end of a constant's line, become the descriptions in the
// OpenAPI document. So they call fields by their JSON names. A field's comment may begin with the operation, event or
// error code to which it applies: "put: ..." describes the field in a put.
//
// The tag enum:"X" says that a field's values are the constants whose names begin with X. The tag jsonschema gives
// its bounds and its default.
package wire
