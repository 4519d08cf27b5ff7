// Testsample chooses a part of the tests of some packages, for 'make test-long SAMPLE_SEED=N'
// and 'make race SAMPLE_SEED=N'.
//
//	go run ./scripts/cmd/testsample [-parts 4] SEED DIR...
//
// It prints a pattern for 'go test -skip'. The choice depends only on the seed and a test's name.
// With four parts, the seeds 4n to 4n+3 together choose each test once.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

func main() {
	parts := flag.Uint64("parts", 4, "the number of samples that together have all tests")
	flag.Parse()
	if err := run(*parts, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "testsample:", err)
		os.Exit(1)
	}
}

func run(parts uint64, args []string) error {
	if parts < 1 || parts > 256 {
		return fmt.Errorf("-parts is %d: use 1 to 256", parts)
	}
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
	fmt.Println(skipPattern(seed, parts, names))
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

// skipPattern matches the names that the seed leaves out.
func skipPattern(seed, parts uint64, names []string) string {
	var skipped []string
	for _, name := range names {
		hash := sha256.Sum256(fmt.Append(nil, seed/parts, name))
		if uint64(hash[0])%parts != seed%parts {
			skipped = append(skipped, name)
		}
	}
	return "^(" + strings.Join(skipped, "|") + ")$"
}
