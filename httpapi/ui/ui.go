// Package ui is the web page of a node. Its files need no build, and are part of the program.
//
//	index.html           the frame, which loads app.js
//	static/app.js        the frame's contents: navigation, connection, signing in
//	static/api.js        requests, and the stream of events
//	static/store.js      leases, keys and refusals, as lists and events tell them
//	static/connection.js keeps the store up to date, and goes on with another node
//	static/known.js      what a view reads for itself, and how well that is known
//	static/cut.js        the search in a list that is too long for the store
//	static/actions.js    buttons that change something, and their dialog
//	static/change.js     the request behind such a button, and its retries
//	static/doubleclick.js drops the second half of a double click around a dialog
//	static/focus.js      the keyboard's focus
//	static/scroll.js     the scroll positions of lists and items
//	static/parts.js      what the views share
//	static/leases.js     the views: leases and one of them, with its history (lease.js),
//	static/keys.js       keys (value.js), refusals (refusals.js) and nodes (nodes.js)
//	static/preact/       Preact and HTM, as their authors publish them, and their licences
package ui

import (
	"cmp"
	"embed"
	"path"
	"regexp"
	"strings"
)

//go:embed index.html static
var files embed.FS // embedding needs a variable; nothing writes to it

// Index is the page.
const Index = "index.html"

// File is a file of the page, and its media type; "": there is none of this name.
func File(name string) (content []byte, mediaType string) {
	content, err := files.ReadFile(name)
	if err != nil {
		return nil, ""
	}
	types := map[string]string{".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}
	return content, cmp.Or(types[path.Ext(name)], "text/plain; charset=utf-8")
}

// origin is what a policy can name. IPv6 addresses it can't.
var origin = regexp.MustCompile(`^https?://[a-z0-9.-]+(:[0-9]+)?$`)

// Policy is the page's Content-Security-Policy. It runs nothing but its own files, and talks to
// nobody but the nodes.
func Policy(nodes []string) string {
	connect := "connect-src 'self'"
	for _, n := range nodes {
		if origin.MatchString(n) {
			connect += " " + n
		}
	}
	return strings.Join([]string{
		"default-src 'none'", "script-src 'self'", "style-src 'self'", "img-src 'self'", connect,
		"base-uri 'none'", "form-action 'none'", "frame-ancestors 'none'", "require-trusted-types-for 'script'", "trusted-types 'none'",
	}, "; ")
}
