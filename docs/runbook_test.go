package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	capitals = regexp.MustCompile(`\b[A-Z]{2,}(?: [A-Z]{2,})*\b`)
	quotes   = regexp.MustCompile(`"([^"]+)"`)
)

func TestRunbookHasEveryKeywordOfTheStatus(t *testing.T) {
	columns := []string{"NODE", "ROLE", "STATE", "BEHIND", "LAST CONTACT", "HTTP", "RAFT", "VERSION", "PERMISSIONS", "LIMIT", "USED", "REFUSES AT", "USE"}
	listed := capitals.FindAllString(symptoms(t), -1)
	texts := slices.Concat(
		stringsOf(t, "cmd/fencepost/internal/status", `.`),
		stringsOf(t, "cmd/fencepost", `^statusFromMember$`),
	)
	for _, word := range capitals.FindAllString(strings.Join(texts, "\n"), -1) {
		if word != "OK" && !slices.Contains(columns, word) && !slices.Contains(listed, word) {
			t.Errorf("the status prints %s, which the runbook's symptoms lack", word)
		}
	}
}

// The nodes word the PROBLEM and NOTE lines. The runbook quotes a part of each.
func TestRunbookQuotesEveryProblemAndNote(t *testing.T) {
	texts := slices.Concat(
		stringsOf(t, "cluster", `[pP]roblems?$|^Members$|^readClock$`),
		stringsOf(t, "cluster/internal/copies", `Notice$|^Abstains$`),
		stringsOf(t, "cluster/internal/disk", `Problem$`),
		stringsOf(t, "cluster/internal/leadrule", `Problem$`),
		stringsOf(t, "cluster/certs", `^Endings$`),
		stringsOf(t, "internal/peers", `[pP]roblems?$|^Unreached$`),
		stringsOf(t, "httpapi/internal/service", `Notes$`),
	)
	var quoted []string
	for _, m := range quotes.FindAllStringSubmatch(symptoms(t), -1) {
		quoted = append(quoted, m[1])
		if !strings.Contains(strings.Join(texts, "\n"), m[1]) {
			t.Errorf("the runbook quotes %s, which the status does not print", m[0])
		}
	}
	for _, text := range texts {
		isSentence := len(strings.Fields(text)) > 5
		isQuoted := slices.ContainsFunc(quoted, func(part string) bool { return strings.Contains(text, part) })
		if isSentence && !isQuoted {
			t.Errorf("the runbook's symptoms quote no part of %q", text)
		}
	}
}

func symptoms(t *testing.T) string {
	t.Helper()
	return section(read(t, "operations/runbook.md"), "symptoms")
}

// stringsOf returns the strings in those functions and constants of a package whose names match a pattern.
func stringsOf(t *testing.T, dir, pattern string) (texts []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	paths, err := filepath.Glob(filepath.Join("..", dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if name := declaredName(node); wanted.MatchString(name) {
				texts = append(texts, stringsIn(node)...)
			}
		}
	}
	if len(texts) == 0 {
		t.Fatalf("%s has no strings in declarations that match %s", dir, pattern)
	}
	return texts
}

func declaredName(node ast.Node) string {
	switch n := node.(type) {
	case *ast.FuncDecl:
		return n.Name.Name
	case *ast.ValueSpec:
		return n.Names[0].Name
	}
	return ""
}

// stringsIn returns the string literals below a node. Those of one concatenation count as one.
func stringsIn(root ast.Node) (texts []string) {
	ast.Inspect(root, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.BinaryExpr:
			parts := slices.Concat(stringsIn(n.X), stringsIn(n.Y))
			if len(parts) > 0 {
				texts = append(texts, strings.Join(parts, "…"))
			}
			return false
		case *ast.BasicLit:
			if text, err := strconv.Unquote(n.Value); err == nil {
				texts = append(texts, text)
			}
		}
		return true
	})
	return texts
}
