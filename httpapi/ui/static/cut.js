// The store lists only so many leases, and keys. If there are more, its list is cut, and a search asks the node for the rest.

import { html } from './preact/htm-preact.js'
import { pageItems, readPage } from './connection.js'
import { useRead } from './known.js'
import { count } from './parts.js'
import { knowledge, sorted, store } from './store.js'

/**
 * useSearchable returns the items that a search for text has to look through, and how well they are known.
 * They are the store's list and, if that is cut, the first page of the later names that begin with the text.
 * more is true if the search may miss some, so that their number is no total.
 * @param {'leases' | 'keys'} kind
 * @param {string} text
 * @returns {{items: object[], listed: import('./store.js').Knowledge, more: boolean}}
 */
export function useSearchable(kind, text) {
	const after = store.cutAfter[kind]
	const asksNode = after !== '' && text !== '' && text.startsWith(store.scope)
	const ask = (consistency, signal) => readPage(kind, { prefix: text, after, ...consistency }, signal)
	const beyond = useRead({ subject: JSON.stringify([text, after]), allowed: asksNode }, ask)
	const listed = knowledge(kind)
	return {
		items: sorted(kind).concat(beyond.value?.items ?? []),
		listed: asksNode && listed.state === 'known' ? beyond : listed,
		more: asksNode ? beyond.value?.next !== '' : after !== '',
	}
}

/**
 * CutNote says that a list is cut, if it is.
 * @param {{kind: 'leases' | 'keys'}} props
 */
export function CutNote({ kind }) {
	if (!store.cutAfter[kind]) return null
	return html`<p class="note">There are more ${kind} than this page takes. It lists the first ${count(store[kind].size)} by name. A search also finds up to ${count(pageItems)} others, if you type exactly how their names begin.</p>`
}
