// On a small screen, an item takes the place of its list in the same window. This file gives each of them, and each view,
// its own scroll position.

history.scrollRestoration = 'manual' // on Back, the browser would scroll before the page is drawn

const positions = new WeakMap() // by list or item

// front is what the window scrolls: the list if it is shown, or else the item.
const front = () => [...document.querySelectorAll('.list, .detail')].find(element => element.offsetParent)

/**
 * keepScroll draws the page. A list that returns is where it was left, and anything new begins at its top.
 * @param {() => void} draw
 */
export function keepScroll(draw) {
	const before = front()
	if (before) positions.set(before, scrollY)
	draw()
	const after = front()
	if (after !== before) scrollTo(0, positions.get(after) ?? 0)
}
