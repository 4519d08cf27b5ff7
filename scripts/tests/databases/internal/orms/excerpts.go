package orms

import (
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
)

// excerpts runs the programs of which a page shows only a few lines, and checks that they have those lines.
func excerpts(t *testing.T, tools *Tools, server *Server) {
	t.Parallel()
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	for _, c := range []struct{ program, page, heading, language string }{
		{"payroll_asyncio.py", "guide/sqlalchemy.md", "With asyncio", "python"},
		{"payroll_threads.py", "reference/python-adapters.md", "Fence all threads", "python"},
		{"by_hand.mjs", "guide/databases.md", "In Node.js", "js"},
		{"drizzle.mjs", "guide/node-postgres.md", "Drizzle and knex", "js"},
		{"knex.mjs", "guide/node-postgres.md", "Drizzle and knex", "js"},
		{"gorm/main.go", "guide/go-sql.md", "GORM", "go"},
		{"pgx/main.go", "guide/go-sql.md", "pgx", "go"},
	} {
		t.Run(c.program, func(t *testing.T) {
			t.Parallel()
			source := checkout.Read(t, runners+"guide/"+c.program)
			for _, block := range testdocs.Blocks(t, "docs/"+c.page, c.heading, c.language) {
				if !strings.Contains(words(source), words(block.Text)) {
					t.Errorf("the program lacks these lines of %s:\n%s", c.page, block.Text)
				}
			}
			runExample(t, tools, server, prepareExample(t, tools, filepath.Base(c.program), source))
		})
	}
}
