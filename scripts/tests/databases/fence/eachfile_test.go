package fence

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

// importProgram stores a row for its file, and keeps its PGOPTIONS for a late write.
const importProgram = `cat > import <<'END'
#!/bin/sh
printenv PGOPTIONS > "$1.options"
psql -qc "INSERT INTO payments VALUES ('$1')"
END
chmod +x import`

func TestRecipeFencesEachFile(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin).create(t)
		d.admin("SET ROLE shop; CREATE TABLE payments (file text)")
		d.run(importProgram)
		recipe := testdocs.Blocks(t, "docs/guide/recipes.md", "Fence the imports", "console")[0].Text
		protect, importOnce, _ := strings.Cut(strings.ReplaceAll(recipe, "$ ", ""), "\n")

		d.asAdmin().run(protect)
		d.run(importOnce + "import_once january.csv; import_once 'week 5.csv'; import_once january.csv")
		d.equal(d.admin("SELECT string_agg(file, ',' ORDER BY file) FROM payments"), "january.csv,week 5.csv")

		d.run("fencepost lock import/january.csv --fence payments/january.csv -- true")
		d.fails(`PGOPTIONS=$(cat january.csv.options) psql -c "INSERT INTO payments VALUES ('january.csv')"`, "stale_token")
	})
}
