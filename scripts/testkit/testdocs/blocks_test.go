package testdocs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const samplePage = `# Title
## First
~~~sh
# run.sh
~~~

~~~text
printed
~~~
### Inner
~~~sh
inner
~~~
## Second
~~~text
apart
~~~
`

// A failureRecorder notes that a test would have failed.
type failureRecorder struct {
	testing.TB
	failed bool
}

func (r *failureRecorder) Fatalf(string, ...any) { r.failed = true }

func TestBlocks(t *testing.T) {
	page := filepath.Join(t.TempDir(), "page.md")
	if err := os.WriteFile(page, []byte(strings.ReplaceAll(samplePage, "~", "`")), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ heading, language, want string }{
		{"", "text", "printed\napart\n"},
		{"First", "sh", "# run.sh\ninner\n"},
		{"Inner", "", "inner\n"},
		{"Second", "sh", ""},
		{"run.sh", "", ""},
	} {
		recorder := &failureRecorder{TB: t}
		var got string
		for _, block := range Blocks(recorder, page, c.heading, c.language) {
			got += block.Text
		}
		if got != c.want || recorder.failed != (c.want == "") {
			t.Errorf("%+v: got %q, and failed is %t", c, got, recorder.failed)
		}
	}

	scripts := Blocks(t, page, "", "sh")
	if first := scripts[0]; first.File() != "run.sh" || first.Output != "printed\n" {
		t.Errorf("got %+v, want the file run.sh with its output", first)
	}
	if second := scripts[1]; second.File() != "" || second.Output != "" || second.Heading != "Inner" {
		t.Errorf("got %+v, want no file and no output, under Inner", second)
	}
}
