// Why there is no leader, limits that are reached, and files that nodes have rejected. Every view shows them.

import { html } from './preact/htm-preact.js'
import { limitName } from './parts.js'
import { knowledge, store } from './store.js'

const files = {
	permissions: 'the permissions file, so revoked tokens may still work',
	http: 'the TLS files of the API, so the old ones stay in use',
	raft: 'the TLS files of Raft, so the old ones stay in use',
}

// byText makes one warning of those that differ only in their node.
function byText(items, textOf) {
	const nodes = new Map()
	for (const item of items) nodes.set(textOf(item), [...(nodes.get(textOf(item)) ?? []), item.node])
	return [...nodes].map(([text, names]) => [text, names.join(', ')])
}

export function Warnings() {
	if (knowledge('nodes').state !== 'known') return null
	const { rejected_files: rejected = [], limits = [], problems = [] } = store.cluster
	return html`
		${problems.length > 0 && html`
			<div class="trouble" role="alert"><strong>${store.cluster.leader ? 'Needs attention.' : 'No leader is known to this node.'}</strong><ul>${problems.map(p => html`<li key=${p}>${p}</li>`)}</ul></div>`}
		${byText(rejected, f => `${files[f.use] ?? f.use}: ${f.reason ?? 'the log says why.'}`).map(([text, nodes]) => html`
			<div key=${text} class="trouble" role="alert"><strong>Rejected file.</strong> ${nodes} cannot reload ${text}</div>`)}
		${byText(limits.filter(l => l.full), l => `${limitName(l)} is reached${l.by ? ' by ' + l.by : ''}. ${l.remedy}.`).map(([text, nodes]) => html`
			<div key=${text} class="trouble calm" role="alert"><strong>Full.</strong> On ${nodes}, ${text}</div>`)}`
}
