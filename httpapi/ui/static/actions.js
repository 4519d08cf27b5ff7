// Buttons that change something, the dialog that asks first, and the message about the outcome.
//
// The dialog and the message belong to the frame of the page, and not to their button:
// the holder or waiter that they are about may leave the view at any time.

import { html, useLayoutEffect, useRef, useState } from './preact/htm-preact.js'
import { Change } from './change.js'
import { restart } from './connection.js'
import { dropRepeats } from './doubleclick.js'
import { focusHeading } from './focus.js'
import { changed, store } from './store.js'

/**
 * @typedef {object} Question
 * @property {string} label of the button
 * @property {unknown} title of the dialog
 * @property {unknown} children its text
 * @property {string} what the change is called in a sentence: the release of db
 * @property {string} target the path of the request
 * @property {object} body of the request
 * @property {(answer: object) => string} [whyNoEffect] returns a message if the answer shows that nothing has changed, and else ''
 */

/**
 * Action is a button that asks before it does something.
 * @param {Question & {why: string}} props why says why it can't be used; '': it can
 */
export function Action({ why, ...question }) {
	const button = useRef()
	// The text of an open dialog follows the cluster for as long as its button is shown: a waiter may come or go.
	if (store.question && store.question.button === button.current) store.question.children = question.children
	const ask = e => {
		dropRepeats(e)
		store.question = { ...question, button: button.current }
		changed()
	}
	return html`<span class="action"><button ref=${button} disabled=${why !== ''} title=${why} onClick=${ask}>${question.label}</button></span>`
}

/** @param {string} text '' for none */
function notify(text) {
	store.notice = text
	changed()
}

/**
 * whatIsLeft is the message for somebody who leaves the dialog; '' if the change is neither pending nor in doubt.
 * @param {Change} change
 * @param {string} what
 */
function whatIsLeft(change, what) {
	if (change.mayBeApplied) return `The outcome of ${what} is unknown. The page has stopped trying, but an attempt that it has already sent may have been applied, or may still be.`
	return change.pending ? `The page has stopped trying ${what}. Its attempts have changed nothing.` : ''
}

/**
 * Progress says that a change is pending, or why it has failed.
 * @param {{change: Change}} props
 */
function Progress({ change: { pending, mayBeApplied, problem } }) {
	if (pending) return html`<p class="pending" role="status"><strong>Pending…</strong> ${problem && `Last error: ${problem}. `}If you leave, the page stops trying, but it can't take back an attempt that it has sent.</p>`
	return problem && html`<p class="failed" role="alert">${mayBeApplied && 'The outcome is unknown: it may have happened. Last error: '}${problem}</p>`
}

/**
 * Dialog asks, and makes the change. The change is tried only while the dialog is open.
 * @param {{question: Question & {button: HTMLElement}}} props
 */
export function Dialog({ question }) {
	const [change] = useState(() => new Change(question.target, question.body))
	const [viewer] = useState(store.viewer)
	const dialog = useRef()
	const leave = () => {
		if (change.stopped) return
		// The page may have got another viewer, who must not learn the names that this one could see.
		const message = whatIsLeft(change, store.viewer === viewer ? question.what : 'the last change')
		change.stop()
		dialog.current.close()
		if (message) notify(message)
	}
	useLayoutEffect(() => {
		dialog.current.showModal()
		const shown = new AbortController()
		addEventListener('hashchange', leave, { signal: shown.signal })
		addEventListener('pagehide', leave, { signal: shown.signal }) // the browser may keep the page, and resume it later
		return () => {
			shown.abort()
			leave() // for any other end of the dialog, such as the loss of the viewer's login
		}
	}, [])
	const closed = e => {
		if (store.question === question) store.question = null
		changed()
		if (document.activeElement.closest('.notice')) return
		if (e.target.returnValue !== 'done' && question.button.isConnected) question.button.focus()
		else focusHeading()
	}
	const go = async () => {
		if (change.pending) return
		const running = change.run()
		notify('')
		const answer = await running
		if (answer) {
			if (store.viewer === viewer) notify(question.whyNoEffect?.(answer) ?? '')
			dialog.current?.close('done')
		}
		changed()
		if (store.state === 'polling') restart() // no event brings the change
	}
	return html`
		<dialog ref=${dialog} aria-labelledby="ask" onCancel=${leave} onClose=${closed}>
			<h2 id="ask">${question.title}</h2>
			<div class="why">${question.children}</div>
			<${Progress} change=${change} />
			<div class="buttons" onClick=${dropRepeats}>
				<button onClick=${leave}>Keep it</button>
				<button class="main" aria-disabled=${change.pending} onClick=${go}>${question.label}</button>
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
