package browser_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/browser"
)

// The page works behind deploy/nginx.conf, at the root and under a sub-path, and goes on when its node fails.
func TestWebPageBehindTheShippedNginx(t *testing.T) {
	ports := testtools.Ports(t, 2)
	root, shared := fmt.Sprint("127.0.0.1:", ports[0]), fmt.Sprint("127.0.0.1:", ports[1])
	b := browser.Start(t, chromedp.Flag("host-resolver-rules", "MAP locks.example.com:80 "+root+", MAP locks.example.com 127.0.0.1, MAP * ~NOTFOUND"))
	c := start(t, nodes.Config{Permissions: true})
	site := testtools.ShippedNginxSite(t, c.Nodes[0].HTTP, c.Nodes[1].HTTP, c.Nodes[2].HTTP)
	// Nothing but the sub-path leads to the nodes there, so an absolute URL in the page fails.
	subPath := strings.NewReplacer("listen 80;", "listen "+shared+";", "location / {", "location / { return 404; }\n location /fencepost/ {")
	testtools.Nginx(t, strings.Replace(site, "listen 80;", "listen "+root+";", 1)+subPath.Replace(site[strings.Index(site, "\nserver {"):]), "http://"+root+"/livez")

	var p *browser.Page
	for i, base := range []string{"http://locks.example.com", fmt.Sprint("http://locks.example.com:", ports[1], "/fencepost")} {
		lease := fmt.Sprint("jobs/round", i)
		c.API.Acquire(lease, time.Hour)
		p = b.Open(base+"#/leases/"+url.PathEscape(lease), 1280, 860)
		p.Await("it asks for a token", `document.querySelector('.signin input')`)
		p.Must(fmt.Sprintf(`sessionStorage.setItem('fencepost-token', %q); setTimeout(() => location.reload())`, c.Token), nil)
		p.Await("the page is live, with its icon and style", isLive+` && document.querySelector('.brand img').naturalWidth > 0 && document.styleSheets[0].cssRules.length > 0`)
		for _, where := range []string{".detail button:enabled", "dialog[open] button"} {
			button := fmt.Sprintf(`[...document.querySelectorAll(%q)].findLast(b => b.innerText === 'Release')`, where)
			p.Await("there is a Release button in "+where, button)
			p.Must(button+`.click()`, nil)
		}
		p.Await("the lease is free", fmt.Sprintf(row+`(%q)?.includes('free')`, lease))
		if a := c.API.Do("GET", "/v1/leases/"+lease, ""); a.Status != 200 || a.Body["held"] == true {
			t.Errorf("after the release at %s: %s", base, a)
		}
	}

	p.Must(`location.hash = '#/leases'`, nil)
	for _, n := range c.Nodes {
		c.Kill(n)
		c.Restart(n)
	}
	c.API.Acquire("after-the-restarts", time.Hour)
	p.Await("news arrives", row+`('after-the-restarts')`)
}
