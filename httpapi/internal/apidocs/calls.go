// Package apidocs has the texts and examples of the API's documentation, with a file for each topic.
// The program in generate/ makes the OpenAPI document and the reference pages of them.
// The server does not link this package: it serves the generated document.
package apidocs

import (
	"slices"

	"fencepost/httpapi/wire"
)

// Terraform's own HTTP methods.
const (
	MethodLock   = "LOCK"
	MethodUnlock = "UNLOCK"
)

// Media types of bodies that are no documents of package wire.
const (
	ContentTypeJSON = "application/json"
	contentTypeText = "text/plain; charset=utf-8"
)

// A Call describes the row of httpapi/operations.go that has its method and path.
type Call struct {
	Method, Path         string
	ID                   string // its operationId in OpenAPI
	Tag                  string // its section in the reference
	Summary, Description string
	// Request and Answer are examples of the documents. For a body that is no document, they are its media type.
	Request, Answer any
	Problems        []wire.Code // beside those of all calls
}

// Calls describes every call of the API, in the order of httpapi/operations.go.
func Calls() []Call {
	return slices.Concat(
		leaseCalls(),
		keyCalls(),
		terraformCalls(),
		watchCalls(),
		historyCalls(),
		streamCalls(),
		clusterCalls(),
		operationsCalls(),
		fileCalls(),
	)
}

// CallByID returns the call with this ID. It panics if there is none.
func CallByID(id string) Call {
	for _, c := range Calls() {
		if c.ID == id {
			return c
		}
	}
	panic("no call has the ID " + id)
}
