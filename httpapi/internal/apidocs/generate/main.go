// Generate writes the OpenAPI document, and the reference pages of the API and of the limits.
// 'make docs' runs it in its own directory.
//
// The documents follow from the table in httpapi/operations.go, the structs of package wire and
// their comments, and the texts of package apidocs. The program is not in scripts/cmd because it
// imports internal packages of httpapi.
package main

import (
	"fmt"
	"os"
)

const (
	repository  = "../../../.." // the repository's root, relative to this directory
	openAPIPath = "httpapi/openapi.json"
	apiPath     = "docs/reference/http-api.md"
	limitsPath  = "docs/reference/limits.md"
)

// A generator returns the text of one output file. The source has what was read from the repository's Go files.
type generator func(*source) (string, error)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "generate:", err)
		os.Exit(1)
	}
}

func run() error {
	if err := os.Chdir(repository); err != nil {
		return err
	}
	src, err := readSource()
	if err != nil {
		return err
	}
	for path, generate := range map[string]generator{openAPIPath: openAPI, apiPath: apiReference, limitsPath: limitsReference} {
		text, err := generate(src)
		if err != nil {
			return fmt.Errorf("making %s: %w", path, err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}
