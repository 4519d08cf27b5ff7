// The tests of the web page. They are a module of their own, so that the product does not depend on chromedp.
module fencepost/scripts/tests/browser

go 1.27.0

toolchain go1.27.5

require (
	fencepost v0.0.0
	github.com/chromedp/cdproto v0.162.11
	github.com/chromedp/chromedp v0.25.3
)

require github.com/go-json-experiment/json v1.27.2 // indirect

replace fencepost => ../../..
