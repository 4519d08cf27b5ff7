package apidocs

import (
	"net/http"
	"slices"
	"strings"

	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
)

// Example is a request in the API reference, and the response shown for it.
type Example struct {
	Method, Target, Body string // Target is the path with its query
	response             string
	Headers              []string // name, value, name, value
	curlFlags            string   // with a leading space
}

const (
	ExampleToken = 41                         // the fencing token that the calls' example bodies use
	exampleState = `{"version":4,"serial":1}` // a Terraform state
	ExampleFile  = "@backup.fp"               // a body that curl reads from a file
)

// Example builds a complete example of the call, by adding a concrete path and headers to its example bodies, c.Request
// and c.Answer.
func (c Call) Example() Example {
	// What {name} in the path means depends on the call's section of the reference (its Tag).
	name := map[string]string{"Leases": "jobs/nightly", "Terraform": "network", "Cluster": "n3", "History": "jobs/nightly"}[c.Tag]
	e := Example{
		Method:   c.Method,
		Body:     exampleJSON(c.Request),
		response: exampleJSON(c.Answer),
		Target:   strings.NewReplacer("{name}", name, "{key}", "reports/today", "{file}", "style.css", "{traffic}", "waits").Replace(c.Path),
	}
	switch c.ID {
	case "acquire", "lockState":
		e.curlFlags = " -f" // curl fails at an error status, so that a script stops
	case "putKey":
		e.Headers = []string{wire.HeaderFencingToken, "41", "Content-Type", "text/plain"}
		e.Body = "hello"
	case "deleteKey", "fenceKey":
		e.Headers = []string{wire.HeaderFencingToken, "41"}
	case "getKey":
		e.Headers = []string{"Accept", ContentTypeJSON}
	case "listKeys":
		e.Target += "?prefix=reports/&values=true"
	case "getState":
		e.response = exampleState
	case "putState":
		e.Target += "?ID=" + CallByID("lockState").Request.(wire.TerraformLock).ID
		e.Body = exampleState
	case "deleteState":
		e.Target += "?all=true&ID=" + CallByID("lockState").Request.(wire.TerraformLock).ID
	case "watch":
		e.Target += "?prefix=jobs/&from=41&follow=false"
		e.curlFlags = " -N" // print each event as it arrives
	case "mirror":
		e.Target += "?prefix=jobs/"
		e.curlFlags = " -N"
	case "stream", "trunk":
		e.Headers = []string{"Connection", "Upgrade", "Upgrade", c.Upgrade}
	case "backup":
		e.curlFlags = " -fo " + ExampleFile[1:] // write the answer to the file, whose name follows the @
	case "restore":
		e.Body = ExampleFile
	}
	return e
}

// exampleJSON encodes a call's example body. It returns "" if the call has no body (nil), or gives only the body's
// media type (a string).
func exampleJSON(example any) string {
	if _, mediaType := example.(string); mediaType || example == nil {
		return ""
	}
	return strings.TrimSpace(string(new(document.Encoder).Append(nil, example)))
}

// Transcript shows the request as a curl command, and the response.
func (e Example) Transcript() string {
	text := "$ curl" + e.curlFlags
	if e.Method != http.MethodGet {
		text += " -X " + e.Method
	}
	text += ` "$URL` + e.Target + `"`
	for h := range slices.Chunk(e.Headers, 2) {
		text += " -H '" + h[0] + ": " + h[1] + "'"
	}
	if e.Body == ExampleFile {
		text += " --data-binary " + e.Body
	} else if e.Body != "" {
		text += " -d '" + e.Body + "'"
	}
	return text + "\n" + e.response
}
