package testdocs

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// A Block is a fenced code block on a page.
type Block struct {
	Language string
	Text     string // with its last newline
	Heading  string // the nearest one above the block
	Intro    string // all Markdown between the previous block and this one
	Output   string // the text block that follows it directly, if there is one

	sections []string // the headings of all sections that contain the block
}

// Blocks returns the code blocks in one section of a page, including its subsections. It fails the
// test if there is none. An empty heading selects the whole page, and an empty language selects all.
// The page's path is absolute, or relative to the top of the repository.
func Blocks(t testing.TB, page, heading, language string) []Block {
	t.Helper()
	if !filepath.IsAbs(page) {
		page = filepath.Join(checkout.Root(t), page)
	}
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	var found []Block
	for _, block := range parse(string(text)) {
		inSection := heading == "" || slices.Contains(block.sections, heading)
		if inSection && (language == "" || block.Language == language) {
			found = append(found, block)
		}
	}
	if len(found) == 0 {
		t.Fatalf("%s has no code block with the heading %q and the language %q", page, heading, language)
	}
	return found
}

var (
	fencedCode  = regexp.MustCompile("(?ms)(.*?)^```(\\w*)\n(.*?)^```$")
	headingLine = regexp.MustCompile(`(?m)^(#{1,6}) (.*)$`)
	fileComment = regexp.MustCompile(`^(?:<!--|//|#|--) ([\w/.]+\.\w+)(?: -->)?\n`)
)

func parse(text string) (blocks []Block) {
	var nearest string
	sections := make([]string, 6) // by level
	for i, match := range fencedCode.FindAllStringSubmatch(text, -1) {
		block := Block{Intro: match[1], Language: match[2], Text: match[3]}
		for _, heading := range headingLine.FindAllStringSubmatch(block.Intro, -1) {
			level := len(heading[1])
			nearest = heading[2]
			sections[level-1] = nearest
			clear(sections[level:])
		}
		block.Heading = nearest
		block.sections = slices.Clone(sections)
		if i > 0 && block.Language == "text" && strings.TrimSpace(block.Intro) == "" {
			blocks[i-1].Output = block.Text
		}
		blocks = append(blocks, block)
	}
	return blocks
}

// File returns the path in a first line such as "# shop/jobs.py", which marks a whole file.
// For any other block, it returns "".
func (b Block) File() string {
	match := fileComment.FindStringSubmatch(b.Text)
	if match == nil {
		return ""
	}
	return match[1]
}
