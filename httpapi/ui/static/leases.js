// The list of leases.

import { html, useState } from './preact/htm-preact.js'
import { CutNote, useSearchable } from './cut.js'
import { Left, NoMatch, Rows, Search, count, link, plural, within } from './parts.js'
import { store } from './store.js'
import { Lease } from './lease.js'

// Each filter has the label of its button, its test, and what a sentence calls such a lease.
const kinds = {
	all: ['All', () => true, 'lease'],
	held: ['Held', l => l.held, 'held lease'],
	queue: ['With a queue', l => l.queue_length > 0, 'lease with a queue'],
}

export function Leases({ name }) {
	const [typed, setTyped] = useState('')
	const text = typed.trim()
	const [kind, setKind] = useState('all')
	const { items: all, listed, more } = useSearchable('leases', text)
	const wanted = text.toLowerCase()
	const found = l => wanted === '' || l.name.toLowerCase().includes(wanted) || l.holders.some(h => h.holder.toLowerCase().includes(wanted))
	const shown = all.filter(l => kinds[kind][1](l) && found(l))
	const what = kinds[kind][2] + within('leases')
	return html`
		<section class="list" aria-label="Leases">
			<div class="tools">
				<h1 tabindex="-1">Leases</h1>
				<div class="choice" role="group" aria-label="Show">${Object.entries(kinds).map(([id, [label, is]]) => html`
					<button aria-pressed=${id === kind} onClick=${() => setKind(id)}>${label} <span class="number">${listed.state === 'known' && count(all.filter(is).length) + (store.cutAfter.leases ? '+' : '')}</span></button>`)}
				</div>
				<${Search} label="Find a lease or holder" value=${typed} onInput=${setTyped} />
			</div>
			<${CutNote} kind="leases" />
			<${Rows} key=${kind + text} label="Leases" knowledge=${listed} items=${shown} more=${more} head=${[['Lease'], ['Holder', 'wide'], ['Token', 'figure wide'], ['Waiting', 'figure wide'], ['Time left', 'figure']]} row=${l => html`<${Row} key=${l.name} l=${l} open=${l.name === name} outdated=${listed.state === 'outdated'} />`}>
				${!text && (all.length > 0 ? html`<p>There is no ${what}.</p>` : html`<p>No lease${within('leases')} is held, and none has ended in the last ten minutes.</p><p class="muted">Try <code>fencepost lock nightly-job -- sleep 60</code></p>`)}
				${text && html`
					<${NoMatch} what=${what} text=${text} fields="name or holder" />
					<p class="muted">The list leaves out leases that ended over ten minutes ago.</p>
					<p><a href=${link('leases', text)}>Look up the history of <bdi>${text}</bdi></a></p>`}
			<//>
		</section>
		${name !== undefined && html`<${Lease} name=${name} key=${name} />`}`
}

function Row({ l, open, outdated }) {
	const first = l.holders[0]
	const holder = first ? first.holder + (l.holders.length > 1 ? ' and ' + plural(l.holders.length - 1, 'other') : '') : ''
	const grace = l.graceUntil > performance.now(), blocked = grace && l.blocked
	const watched = store.state === 'live' && store.leases.has(l.name)
	const free = outdated ? 'was free' : 'free'
	return html`
		<tr aria-current=${open ? 'true' : null} class=${l.held ? '' : 'free'}>
			<td class="name"><a class="row" href=${link('leases', l.name)}>${l.name}</a><span class="narrow">${holder || (blocked ? 'blocked' : grace ? 'expired' : free)}${first && ' · token ' + first.token}${l.queue_length > 0 && ` · ${l.queue_length} waiting`}</span></td>
			<td class="wide">${holder || (blocked ? 'blocked since a restore' : grace ? 'expired, in its grace' : free)}</td>
			<td class="figure wide">${first?.token ?? ''}</td>
			<td class="figure wide">${l.queue_length > 0 && html`<span class="pill">${count(l.queue_length)}</span>`}</td>
			<td class="figure">${first && html`<${Left} holder=${first} watched=${watched} outdated=${outdated} />`}</td>
		</tr>`
}
