// Testsample chooses about a quarter of the tests of some packages, for 'make test-long SAMPLE_SEED=N'
// and for .ci/run.
//
//	go run ./scripts/cmd/testsample SEED DIR...
//
// It prints a pattern for 'go test -skip'. The choice depends only on the seed and a test's name,
// and the seeds 4n to 4n+3 together choose each test once.
package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "testsample:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 {
		return errors.New("give a seed, and the directories of packages")
	}
	seed, err := strconv.ParseUint(args[0], 10, 64)
	if err != nil {
		return fmt.Errorf("the seed is %q: use a whole number that is not negative", args[0])
	}
	var names []string
	for _, dir := range args[1:] {
		found, err := testNames(dir)
		if err != nil {
			return err
		}
		names = append(names, found...)
	}
	fmt.Println(skipPattern(seed, names))
	return nil
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)\(`)

func testNames(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), "_test.go") {
			continue
		}
		source, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			return nil, err
		}
		for _, match := range testFunction.FindAllSubmatch(source, -1) {
			names = append(names, string(match[1]))
		}
	}
	return names, nil
}

// parts is the number of samples that together have all tests.
const parts = 4

// skipPattern matches the names that the seed leaves out.
func skipPattern(seed uint64, names []string) string {
	var skipped []string
	for _, name := range names {
		hash := sha256.Sum256(fmt.Append(nil, seed/parts, name))
		if uint64(hash[0]%parts) != seed%parts {
			skipped = append(skipped, name)
		}
	}
	return "^(" + strings.Join(skipped, "|") + ")$"
}
