// Buttons that change something, the dialog that asks first, and the message about the outcome.
//
// The dialog and the message belong to the frame of the page, and not to their button:
// the holder or waiter that they are about may leave the view at any time.

import { html, useLayoutEffect, useRef, useState } from './preact/htm-preact.js'
import { restart } from './connection.js'
import { focusHeading } from './focus.js'
import { changed, store } from './store.js'

/**
 * @typedef {object} Question
 * @property {string} label of the button
 * @property {unknown} title of the dialog
 * @property {unknown} children its text
 * @property {() => Promise<string | void>} act makes the change, and returns a message if it has had no effect
 */

/**
 * Action is a button that asks before it does something.
 * @param {Question & {why: string}} props why says why it can't be used; '': it can
 */
export function Action({ why, ...question }) {
	const ask = e => {
		store.question = { ...question, button: e.currentTarget }
		changed()
	}
	return html`<span class="action"><button disabled=${why !== ''} title=${why} onClick=${ask}>${question.label}</button></span>`
}

/** @param {string} text '' for none */
function notify(text) {
	store.notice = text
	changed()
}

/** @param {{question: Question & {button: HTMLElement}}} props */
export function Dialog({ question }) {
	const [failed, setFailed] = useState('')
	const [busy, setBusy] = useState(false)
	const dialog = useRef()
	useLayoutEffect(() => dialog.current.showModal(), [])
	const closed = e => {
		if (store.question === question) store.question = null
		if (e.target.returnValue !== 'done' && question.button.isConnected) question.button.focus()
		else if (!document.activeElement.closest('.notice')) focusHeading()
		changed()
	}
	const go = async () => {
		if (busy) return
		const { viewer } = store
		const tell = text => store.viewer === viewer && notify(text)
		setBusy(true)
		setFailed('')
		try {
			tell(await question.act() || '')
			dialog.current?.close('done')
		} catch (e) {
			if (dialog.current?.open) setFailed(e.message)
			else tell(`${question.label}: ${e.message}`)
		}
		setBusy(false)
		if (store.state === 'polling') restart() // no event brings the change
	}
	return html`
		<dialog ref=${dialog} aria-labelledby="ask" onClose=${closed}>
			<h2 id="ask">${question.title}</h2>
			<div class="why">${question.children}</div>
			${failed && html`<p class="failed" role="alert">${failed}</p>`}
			<div class="buttons">
				<button onClick=${() => dialog.current.close()}>Keep it</button>
				<button class="main" aria-disabled=${busy} onClick=${go}>${question.label}</button>
			</div>
		</dialog>`
}

/**
 * Notice stays until it is dismissed, or another change is made.
 * @param {{text: string}} props
 */
export function Notice({ text }) {
	const button = useRef()
	useLayoutEffect(() => button.current.focus(), [text])
	return html`<div class="trouble calm notice"><p role="alert">${text}</p><button ref=${button} onClick=${() => notify('')}>Dismiss</button></div>`
}
