// Guarded writes that were refused.

import { html, useState } from './preact/htm-preact.js'
import { Caveat, Detail, Facts, Gaps, NoMatch, Rows, Search, Time, keyOf, link, refusalID, whyRefused, within } from './parts.js'
import { Late, useHistory } from './lease.js'
import { knowledge, store } from './store.js'

const unknown = html`<span class="muted">unknown</span>`

export function Refusals({ name }) {
	const [typed, setTyped] = useState('')
	const text = typed.trim()
	const wanted = text.toLowerCase()
	const shown = store.refusals.filter(r => [r.key, r.holder, r.lease, r.writer_lease, r.principal].some(s => s?.toLowerCase().includes(wanted)))
	const open = name && store.refusals.find(r => refusalID(r) === name || String(r.index) === name)
	return html`
		<section class="list" aria-label="Refused writes">
			<div class="tools"><h1 tabindex="-1">Refused writes</h1><${Search} label="Find a key, lease or holder" value=${typed} onInput=${setTyped} /></div>
			<${Rows} key=${text} label="Refused writes" knowledge=${knowledge('refusals')} items=${shown} more=${store.refusalGaps.some(g => g.reason === 'limit')} head=${[['Key'], ['Writer', 'wide'], ['Its lease', 'wide'], ['Reason', 'wide'], ['When', 'figure']]} row=${r => html`
				<tr key=${refusalID(r)} aria-current=${r === open ? 'true' : null}>
					<td class="name"><a class="row" href=${link('refusals', refusalID(r))}>${keyOf(r)}</a><span class="narrow">${[r.holder, r.writer_lease, whyRefused(r)].filter(s => s).join(' · ')}</span></td>
					<td class="wide">${r.holder ?? r.principal ?? unknown}</td>
					<td class="wide">${r.writer_lease ?? unknown}</td>
					<td class="wide">${whyRefused(r)}</td>
					<td class="figure"><${Time} at=${r.time} /></td>
				</tr>`}>
				${text ? html`<${NoMatch} what=${'listed refused write' + within()} text=${text} fields="key, lease, holder or principal" />` : html`<p>${store.refusalGaps.length > 0 ? `No refused write${within()} is on record.` : `No write${within()} was refused.`}</p><p class="muted">When a former holder writes too late, you see it here.</p>`}
			<//>
			<div class="reach"><${Gaps} of=${store.refusalGaps} /></div>
		</section>
		${name !== undefined && html`<${Refusal} id=${name} listed=${open} key=${name} />`}`
}

/**
 * HeldThen says who held the writer's lease or, if that is unknown, the key's.
 * A refusal names only one holder, and doesn't say whether there were others.
 * @param {{r: {writer_lease?: string, lease?: string, current_holder: string, current_token: number}}} props
 */
function HeldThen({ r }) {
	const lease = r.writer_lease ?? r.lease
	return html`
		${r.writer_lease ? "The writer's" : "The key's"} lease <a href=${link('leases', lease)}><bdi>${lease}</bdi></a>, by <bdi>${r.current_holder}</bdi> with token ${r.current_token}.
		<span class="muted"> If it was shared, it may have had other holders.</span>`
}

function Refusal({ id, listed }) {
	const { tenures, refusals } = useHistory(listed?.writer_lease ?? listed?.lease)
	const r = listed && (refusals.find(r => refusalID(r) === refusalID(listed)) ?? listed) // the lease's history may know the writer
	const list = knowledge('refusals')
	if (!r) {
		return html`
			<${Detail} view="refusals" kind="Refused write" name=${id}>
				<${Caveat} of=${list} what="the refused writes" />
				${list.state === 'known' && html`<p class="empty">It is not among the newest refused writes${within()} that you may read. The history of its lease may have it.</p>`}
			<//>`
	}
	return html`
		<${Detail} view="refusals" kind="Refused write" name=${keyOf(r)}>
			<p class="verdict"><${Late} r=${r} t=${tenures.find(t => t.token === r.token)} />. Nothing was changed.</p>
			<${Facts} of=${[
				['When', html`<${Time} at=${r.time} />`], ['Written with token', r.token], ['Writer', r.holder], ['Signed in as', r.principal],
				['Lease of the writer', r.writer_lease && html`<a href=${link('leases', r.writer_lease)}>${r.writer_lease}</a>`], ['Reason', whyRefused(r)],
				['Held then', r.current_token && html`<${HeldThen} r=${r} />`],
				['Watermark of the key', r.watermark], ['Key', r.key && html`<a href=${link('keys', r.key)}>${r.key}</a>`],
				['It belongs to', r.lease && html`<a href=${link('leases', r.lease)}>${r.lease}</a>`], ['Entry', r.index],
			]} />
		<//>`
}
