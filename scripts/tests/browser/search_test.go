package browser_test

import (
	"fmt"
	"net/http"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// search opens a view, and types into its search field.
func search(p *browser.Page, view, text string) {
	visit(p, "#/"+view)
	p.Await("it shows the "+view, fmt.Sprintf(`document.querySelector('nav [aria-current]').hash === '#/' + %q`, view))
	p.Must(fmt.Sprintf(`{ const i = document.querySelector('.search'); i.value = %q; i.dispatchEvent(new Event('input')) }`, text), nil)
}

func (c *cluster) deletePrefix(prefix string) {
	c.t.Helper()
	for after := ""; ; {
		a := c.API.Do("POST", "/v1/delete-prefix", fmt.Sprintf(`{"prefix":%q,"after":%q}`, prefix, after))
		if a.Status != http.StatusOK {
			c.t.Fatalf("delete %s: %s", prefix, a)
		}
		after = a.Text("next")
		if after == "" {
			return
		}
	}
}

// startSearchable opens the page of a node that has a lease, a job, a key and a refused write, all named payroll.
func startSearchable(t *testing.T) *browser.Page {
	t.Helper()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("payroll/once", c.hold("payroll", "hr-batch", ""), failedRun)
	c.refuse("payroll/once", 1)
	return openPage(b, c.Nodes[0], "")
}

func TestASearchIgnoresSurroundingSpaces(t *testing.T) {
	t.Parallel()
	p := startSearchable(t)
	for _, view := range []string{"leases", "jobs", "keys", "refusals"} {
		search(p, view, "other")
		says(p, ".empty", `No `)
		search(p, view, " payroll ")
		says(p, "tbody", `payroll`)
	}
}

func TestAnEmptyResultSaysWhatWasSearched(t *testing.T) {
	t.Parallel()
	p := startSearchable(t)
	for view, want := range map[string]string{
		"leases":   `No lease has “4711” in its name or holder`,
		"jobs":     `No listed job has “4711” in its name or last holder`,
		"keys":     `No key has “4711” in its name or lease`,
		"refusals": `No listed refused write has “4711” in its key, lease, holder or principal`,
	} {
		search(p, view, "4711 ")
		says(p, ".empty", want, `may have`)
	}
	search(p, "leases", "payroll")
	press(p, ".choice", "With a queue 0")
	says(p, ".empty", `No lease with a queue has “payroll”`)
}

func TestASearchFindsKeysBeyondTheCut(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	c.API.FillKeys(token, "a/", 20_000)
	c.API.Put("z/key", token, "x")
	p := openPage(b, c.Nodes[0], "#/keys")

	search(p, "keys", "z/")
	says(p, "tbody", `^z/key\s+db\s+\d+\s*$`)
	keepPicture(t, p, "beyond-the-cut.png")
	search(p, "keys", "z/other")
	says(p, ".empty", `No key among the first 20,000 has “z/other”`)
	search(p, "keys", "a/")
	says(p, ".pages", `of 20,000`)

	c.API.FillKeys(token, "y/", 1001)
	search(p, "keys", "y/")
	says(p, ".pages", `of at least 1,000`)
	search(p, "keys", "")
	says(p, ".pages", `of at least 20,000`)
}

func TestTheNoticeOfACutListGoesWhenAllKeysFit(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	c.API.FillKeys(token, "a/", 20_000)

	for _, deleted := range []struct{ prefix, want string }{{"z/", `of 20,000`}, {"a/", `z/key`}} {
		c.API.Put("z/key", token, "x")
		p := openPage(b, c.Nodes[0], "#/keys")
		says(p, ".list", `There are more keys`)
		c.deletePrefix(deleted.prefix)
		says(p, ".list", deleted.want, `There are more keys`)
		p.Close()
	}
}
