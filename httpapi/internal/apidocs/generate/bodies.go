package main

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"fencepost/httpapi/internal/apidocs"
	"fencepost/httpapi/internal/document"
)

// This file describes the bodies of requests and answers for the OpenAPI document. An object is a JSON object, as a
// map. A body is given as an example, which is nil (no body), a media type as a string, or a "document": a struct of
// package wire. d.schema returns a reference to such a struct's JSON schema, and d.json encodes a value.

const (
	anyMedia    = "*/*"
	binaryMedia = "application/octet-stream"
)

// content returns OpenAPI's content object for a body, which maps each media type to a schema.
func (d *description) content(example any) object {
	if example == nil {
		return nil
	}
	if media, ok := example.(string); ok {
		return object{media: plainBody(media)}
	}
	return object{apidocs.ContentTypeJSON: d.documentBody(example)}
}

// documentBody describes a document of package wire.
func (d *description) documentBody(example any) object {
	encoded := new(document.Encoder).Append(nil, example) // the JSON encoder that the server uses
	return object{"schema": d.schema(reflect.TypeOf(example)), "example": json.RawMessage(encoded)}
}

// plainBody describes any other body. Without a schema, generated clients would encode it as JSON, or drop it.
func plainBody(media string) object {
	switch {
	case media == apidocs.ContentTypeJSON:
		return object{"schema": object{"type": "object"}}
	case strings.HasPrefix(media, "text/"):
		return object{"schema": object{"type": "string"}}
	}
	return object{"schema": object{"type": "string", "format": "binary"}}
}

// requestContent is like content, for a request. A body that may have any media type is listed as binaryMedia, and then
// as anyMedia.
func (d *description) requestContent(example any) any {
	if media, _ := example.(string); media != anyMedia {
		return d.content(example)
	}
	// Generated clients send the first media type, so the order matters. A map would be sorted.
	body := d.json(plainBody(binaryMedia))
	return json.RawMessage(fmt.Sprintf("{%q:%s,%q:%s}", binaryMedia, body, anyMedia, body))
}

// keyContent describes the answer to a read of a key. That is the bare value, with any media type, or a JSON document
// about the key. A JSON answer can be either, because the bare value may itself be JSON.
func (d *description) keyContent(example any) object {
	asJSON := d.documentBody(example)
	bareValue := object{"description": "Without Accept: application/json: the bare value, if it was stored with this type."}
	asJSON["schema"] = object{"anyOf": []any{asJSON["schema"], bareValue}}
	return object{apidocs.ContentTypeJSON: asJSON, anyMedia: plainBody(anyMedia)}
}
