// Drops the second half of a double click, of a double tap, or of Enter pressed twice.
//
// The first half opens or closes a dialog. The second would then hit whatever has come to be in the same place,
// or has got the focus: the dialog's own Release, another lease, or the button that dismisses a message.

const doubleMS = 500 // for keys, and for taps, which some browsers don't count
const nearPX = 40 // a finger doesn't hit the same place twice

let first = null // where and when the click was whose repeats are dropped

/**
 * dropRepeats drops the repeats of a click, until the user does something else.
 * @param {MouseEvent} click which may come from a key
 */
export function dropRepeats(click) {
	first = { x: click.clientX, y: click.clientY, at: click.timeStamp }
}

/** @param {MouseEvent | KeyboardEvent} e */
function isRepeat(e) {
	const soon = e.timeStamp - first.at < doubleMS
	if (e.type === 'keydown') return ['Enter', ' '].includes(e.key) && (soon || e.repeat)
	const clicks = e.detail // in a row, as the system counts them; 0 without a pointer
	const near = Math.hypot(e.clientX - first.x, e.clientY - first.y) < nearPX
	return near && (clicks > 1 || clicks === 1 && soon)
}

/** @param {MouseEvent | KeyboardEvent} e */
function dropIfRepeat(e) {
	if (!first || !isRepeat(e)) {
		first = null
		return
	}
	first.at = e.timeStamp // a third is dropped, too
	e.preventDefault()
	e.stopPropagation()
}

for (const type of ['mousedown', 'click', 'keydown']) addEventListener(type, dropIfRepeat, { capture: true })
