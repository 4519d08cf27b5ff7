package testdocs

import "regexp"

// A Block has commands of a page, and what the page shows as their output.
type Block struct{ Commands, Output string }

var blocks = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n(?:\n?```text\n(.*?)^```\n)?")

// Blocks returns the blocks of a Markdown text that readers can paste. Those that are for other
// machines are marked as console, and not as sh.
func Blocks(text string) (found []Block) {
	for _, m := range blocks.FindAllStringSubmatch(text, -1) {
		found = append(found, Block{Commands: m[1], Output: m[2]})
	}
	return found
}
