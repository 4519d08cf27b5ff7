// The value of a key. It is fetched only after a click: it can be secret, and large.

import { html, useLayoutEffect, useRef, useState } from './preact/htm-preact.js'
import { readValue } from './api.js'
import { count, plural } from './parts.js'

const textBytes = 4096 // that are shown as text
const hexBytes = 256

// Control and format characters, except tabs, line ends, and the joiners and tags that emoji and some scripts need.
const unprintable = /(?![\t\n\r]|\p{Join_Control}|\p{Emoji_Component})\p{C}/u

/**
 * asText returns the beginning of a value, or null if that is not printable UTF-8.
 * @param {ArrayBuffer} value
 * @returns {string | null}
 */
function asText(value) {
	try {
		// With stream, a character that our own cut has split is left out. Otherwise it is an error.
		const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value.slice(0, textBytes), { stream: value.byteLength > textBytes })
		return unprintable.test(text) ? null : text
	} catch {
		return null
	}
}

/** @param {ArrayBuffer} value */
const asHex = value => [...new Uint8Array(value.slice(0, hexBytes))].map(b => b.toString(16).padStart(2, '0')).join(' ')

/** @param {{name: string}} props */
export function Value({ name }) {
	const [value, setValue] = useState(null)
	const [failed, setFailed] = useState('')
	const shown = useRef()
	useLayoutEffect(() => shown.current?.focus(), [value])
	const show = () => {
		setFailed('')
		readValue(name).then(setValue, e => setFailed(e.message))
	}
	if (!value) return html`<button onClick=${show}>Show the value</button>${failed && html`<p class="failed" role="alert">Could not fetch the value: ${failed}</p>`}`
	const text = asText(value)
	const shownBytes = text === null ? Math.min(value.byteLength, hexBytes) : new TextEncoder().encode(text).length
	return html`
		<pre tabindex="0" aria-label="Value" ref=${shown}>${text ?? asHex(value)}</pre>
		<p class="muted">${plural(value.byteLength, 'byte')}${text === null && ' in hex'}${shownBytes < value.byteLength && `, of which this is the beginning: the first ${count(shownBytes)}`}</p>`
}
