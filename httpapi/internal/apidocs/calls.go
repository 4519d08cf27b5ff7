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

// Media types for the bodies that have no struct in package wire.
const (
	ContentTypeJSON = "application/json"
	contentTypeText = "text/plain; charset=utf-8"
)

// A Call documents one operation of the API: the row of httpapi/operations.go with the same method and path.
type Call struct {
	Method, Path         string
	ID                   string // its operationId in OpenAPI
	Tag                  string // its section in the reference
	Summary, Description string
	// Request and Answer are example values of types from package wire. For any other body, they are its media type as
	// a string. Nil means that there is no body.
	Request, Answer any
	Problems        []wire.Code // the error codes that the call can return in addition to those of all calls
	Upgrade         string      // the protocol to which the call switches its connection, if any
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
