package options

import (
	"encoding/csv"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// This file parses flags that take lists or key=value pairs. pflag's own flag types read such a value as CSV. So they
// refuse or drop quotes inside an item, and ignore all lines but the first. Here, a value is read as CSV only if all
// of it is valid CSV. Otherwise its quotes are ordinary characters.

// Pairs adds a flag for key=value pairs, which may be repeated.
func Pairs(f *pflag.FlagSet, to *map[string]string, name, usage string) {
	const hideDefault = true
	addFlag(f, &pairsValue{to}, hideDefault, name, usage)
}

// pairsValue is the pflag.Value of a flag that Pairs has added.
type pairsValue struct{ to *map[string]string }

func (p *pairsValue) Set(s string) error {
	for _, pair := range splitPairs(s) {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return errors.New("must be key=value")
		}
		p.add(key, value)
	}
	return nil
}

func (p *pairsValue) add(key, value string) {
	if *p.to == nil {
		*p.to = map[string]string{}
	}
	(*p.to)[key] = value
}

func (p *pairsValue) String() string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(*p.to)) {
		pairs = append(pairs, key+"="+(*p.to)[key])
	}
	return "[" + asCSV(pairs) + "]"
}

func (*pairsValue) Type() string { return "key=value" }

// splitPairs splits one value of the flag, such as "a=1, b=2", into its pairs. A pair's value may contain commas, so
// splitPairs tries three readings in turn: a single pair, a line of CSV, and a split at the commas that precede a
// key.
func splitPairs(s string) []string {
	quoted := strings.HasPrefix(s, `"`)
	// If s has only one "=" and does not begin with a quote, it is a single pair, whatever commas it has.
	if !quoted && strings.Count(s, "=") == 1 {
		return []string{s}
	}
	// Read s as CSV if that gives one line in which every item is a pair. If s has no quotes, first remove the white
	// space between each comma and the next key.
	list := s
	if !strings.Contains(s, `"`) {
		list = regexp.MustCompile(`,\s+([^,=]+=)`).ReplaceAllString(s, ",$1")
	}
	lines, err := readCSV(list)
	isNoPair := func(item string) bool { return !strings.Contains(item, "=") }
	if err == nil && len(lines) == 1 && !slices.ContainsFunc(lines[0], isNoPair) {
		return lines[0]
	}
	// Otherwise, a comma begins a new pair only if it is outside quotes, and is followed by a simple key and "=".
	var pairs []string
	start := 0
	for _, at := range regexp.MustCompile(`,\s*([\pL\pN_./-]+=)`).FindAllStringSubmatchIndex(s, -1) {
		commaAt, nextKeyAt := at[0], at[2]
		pair := s[start:commaAt]
		if outsideQuotes := strings.Count(pair, `"`)%2 == 0; outsideQuotes {
			pairs = append(pairs, pair)
			start = nextKeyAt
		}
	}
	return append(pairs, s[start:])
}

// quotedListAsCSV rewrites a list that contains quotes as one line of valid CSV, for pflag to parse. If s is not
// valid CSV, it is split at commas and line breaks, and the quotes remain part of the items.
func quotedListAsCSV(s string) string {
	lines, err := readCSV(s)
	if err != nil {
		return asCSV(regexp.MustCompile(`\s*[,\r\n]\s*`).Split(s, -1))
	}
	return asCSV(slices.Concat(lines...))
}

// readCSV parses s as CSV. Its lines may have different numbers of items.
func readCSV(s string) ([][]string, error) {
	r := csv.NewReader(strings.NewReader(s))
	r.FieldsPerRecord = -1
	r.TrimLeadingSpace = true
	return r.ReadAll()
}

// asCSV formats items as one line of CSV, without the final newline.
func asCSV(items []string) string {
	var line strings.Builder
	_ = csv.NewWriter(&line).WriteAll([][]string{items}) // a Builder never fails
	return strings.TrimSuffix(line.String(), "\n")
}
