package main

import (
	"os"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"fencepost/cluster"
	"fencepost/httpapi/internal/service"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
)

func TestOpenAPIDocumentIsUpToDate(t *testing.T) { wantUpToDate(t, openAPIPath, openAPI) }

// The extension for Terraform's methods is a part of OpenAPI 3.2, so the document is checked as that.
func TestOpenAPIDocumentIsValid(t *testing.T) {
	newer := strings.NewReplacer(`"3.1.0"`, `"3.2.0"`, "x-additionalOperations", "additionalOperations")
	document, err := openapi3.NewLoader().LoadFromData([]byte(newer.Replace(checkout.Read(t, openAPIPath))))
	if err != nil {
		t.Fatal(err)
	}
	if err := document.Validate(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestReferenceOfTheAPI(t *testing.T) { wantUpToDate(t, apiPath, apiReference) }

func TestReferenceOfLimits(t *testing.T) {
	rows, err := os.ReadFile("limits.go")
	if err != nil {
		t.Fatal(err)
	}
	for settings, prefix := range map[reflect.Type]string{reflect.TypeFor[service.Limits](): "", reflect.TypeFor[cluster.Config](): "Max"} {
		for _, f := range reflect.VisibleFields(settings) {
			if strings.HasPrefix(f.Name, prefix) && !regexp.MustCompile(`\b[lc]\.`+f.Name+`\b`).Match(rows) {
				t.Errorf("%s.%s is not in the reference: add a row to limits.go, and run 'make docs'", settings, f.Name)
			}
		}
	}
	wantUpToDate(t, limitsPath, limitsReference)
}

// sharedSource spares each test the second that reading takes.
var sharedSource = sync.OnceValues(readSource)

func wantUpToDate(t *testing.T, path string, generate generator) {
	t.Helper()
	t.Chdir(checkout.Root(t))
	src, err := sharedSource()
	if err != nil {
		t.Fatal(err)
	}
	text, err := generate(src)
	if err != nil {
		t.Fatal(err)
	}
	testdocs.WantUpToDate(t, path, text)
}
