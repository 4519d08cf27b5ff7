// The value of a key. It is fetched only after a click: it can be secret, and large.

import { html, useLayoutEffect, useMemo, useRef, useState } from './preact/htm-preact.js'
import { readValue } from './api.js'
import { useRead } from './known.js'
import { Caveat, count, plural } from './parts.js'

const textBytes = 4096 // that are shown as text, until the user asks for all
const hexBytes = 256

// A value with other control characters than tabs and line ends is not text.
const control = /(?![\t\n\r])\p{Cc}/u
// Characters that are invisible, or that reorder their neighbours, except the joiners and tags that emoji and some scripts need.
const invisible = /((?:(?![\t\n\r]|\p{Join_Control}|\p{Emoji_Component})\p{C})+)/u

/**
 * asText returns the first bytes of a value, or null if they are not text in UTF-8.
 * @param {ArrayBuffer} value
 * @param {number} bytes
 * @returns {string | null}
 */
function asText(value, bytes) {
	try {
		// With stream, a character that our own cut has split is left out. Otherwise it is an error.
		const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(value.slice(0, bytes), { stream: value.byteLength > bytes })
		return control.test(text) ? null : text
	} catch {
		return null
	}
}

/** @param {ArrayBuffer} value */
const asHex = value => [...new Uint8Array(value)].map(b => b.toString(16).padStart(2, '0')).join(' ')

/** @param {string} character */
const codeOf = character => 'U+' + character.codePointAt(0).toString(16).toUpperCase().padStart(4, '0')

/**
 * marked replaces invisible characters with their codes. split puts them at the odd positions.
 * @param {string} text
 */
const marked = text => text.split(invisible).map((part, i) => (i % 2 === 0 ? part : html`<mark>${[...part].map(codeOf).join(' ')}</mark>`))

/**
 * Value shows a button, and after a click the value. From then on, it fetches each new version.
 * @param {{name: string, version: number}} props
 */
export function Value({ name, version }) {
	const [open, setOpen] = useState(false)
	const read = useRead({ subject: name, allowed: open, news: version, everyMS: Infinity }, consistency => readValue(name, consistency))
	if (!open) return html`<button onClick=${() => setOpen(true)}>Show the value</button>`
	return html`
		<${Caveat} of=${read} what="the value" />
		${read.value && html`<${Bytes} value=${read.value} />`}`
}

/** @param {{value: ArrayBuffer}} props */
function Bytes({ value }) {
	const [all, setAll] = useState(false)
	const box = useRef()
	useLayoutEffect(() => box.current.focus(), [all])
	// The page is drawn several times a second, which is too often to go through a large value.
	return useMemo(() => {
		const text = asText(value, all ? Infinity : textBytes)
		const shownBytes = text === null ? Math.min(value.byteLength, all ? Infinity : hexBytes) : new TextEncoder().encode(text).length
		const cut = shownBytes < value.byteLength
		return html`
			<pre tabindex="0" aria-label="Value" ref=${box}>${text === null ? asHex(value.slice(0, shownBytes)) : marked(text)}</pre>
			<p class="muted">${plural(value.byteLength, 'byte')}${text === null && ' in hex'}${cut && `, of which this is the beginning: the first ${count(shownBytes)}`}</p>
			${cut && html`<button onClick=${() => setAll(true)}>Show all of it</button>`}`
	}, [value, all])
}
