// Keeps the keyboard's focus where the user would go on. A browser drops it when its element goes away.

let focused = null // the element that had the focus last
addEventListener('focusin', e => { focused = e.target })
addEventListener('pointerdown', () => { focused = null }) // the user may be selecting text

// focusHeading goes to the beginning of what is shown: the open item, the list, or the form to sign in.
export function focusHeading() {
	const start = document.querySelector('.detail h1') ?? document.querySelector('.list h1, .signin input')
	start?.focus({ preventScroll: true })
}

// rescueFocus is called after the page is drawn.
export function rescueFocus() {
	const gone = focused !== null && (!focused.isConnected || focused.disabled)
	if (gone && [document.body, focused].includes(document.activeElement)) focusHeading()
}

/**
 * focusPlace is called after the address has changed. If an item was closed, the focus returns to its row.
 * @param {string} left the link to the former place
 */
export function focusPlace(left) {
	const row = !document.querySelector('.detail') && document.querySelector(`a.row[href="${CSS.escape(left)}"]`)
	if (!row) return focusHeading()
	row.focus({ preventScroll: true })
	if (row.matches(':focus-visible')) row.scrollIntoView({ block: 'nearest' }) // only for those who use the keyboard
}
