// Guarded keys.

import { html, useState } from './preact/htm-preact.js'
import { read } from './api.js'
import { CutNote, useSearchable } from './cut.js'
import { useItem } from './known.js'
import { Caveat, Detail, Facts, Gaps, NoMatch, Rows, Search, Time, link, refusalID, within } from './parts.js'
import { useHistory } from './lease.js'
import { may, permissionName } from './store.js'
import { Value } from './value.js'

export function Keys({ name }) {
	const [typed, setTyped] = useState('')
	const text = typed.trim()
	const { items, listed, more } = useSearchable('keys', text)
	const wanted = text.toLowerCase()
	const shown = items.filter(k => wanted === '' || k.key.toLowerCase().includes(wanted) || k.lease.toLowerCase().includes(wanted))
	return html`
		<section class="list" aria-label="Keys">
			<div class="tools"><h1 tabindex="-1">Keys</h1><${Search} label="Find a key or its lease" value=${typed} onInput=${setTyped} /></div>
			<${CutNote} kind="keys" />
			<${Rows} key=${text} label="Keys" knowledge=${listed} items=${shown} more=${more} head=${[['Key'], ['Belongs to', 'wide'], ['Watermark', 'figure']]} row=${k => html`
				<tr key=${k.key} aria-current=${k.key === name ? 'true' : null}>
					<td class="name"><a class="row" href=${link('keys', k.key)}>${k.key}</a><span class="narrow">${k.lease || 'any lease'}</span></td>
					<td class="wide">${k.lease || html`<span class="muted">any lease</span>`}</td>
					<td class="figure number">${k.watermark}</td>
				</tr>`}>
				${text ? html`<${NoMatch} what=${'key' + within('keys')} text=${text} fields="name or lease" />` : html`<p>No key${within('keys')} has a value yet.</p>`}
			<//>
		</section>
		${name !== undefined && html`<${Key} name=${name} key=${name} />`}`
}

// readKey returns the facts of a key, or null if it has no value. Only a list tells them without the value.
async function readKey(name, consistency) {
	const { body } = await read('/v1/kv', { prefix: name, limit: 1, ...consistency })
	return body.keys.find(k => k.key === name) ?? null
}

function Key({ name }) {
	const key = useItem({ name, allowed: may('read', permissionName(name)) }, consistency => readKey(name, consistency))
	const k = key.value
	const history = useHistory(name, permissionName(name))
	const refusals = history.refusals.filter(r => r.key === name).reverse()
	return html`
		<${Detail} view="keys" kind="Key" name=${name}>
			<${Caveat} of=${key} what="this key" />
			${!k && key.state === 'known' && html`<p class="empty">This key has no value.</p>`}
			${k && html`
				<${Facts} of=${[
					['Belongs to', k.lease ? html`<a href=${link('leases', k.lease)}>${k.lease}</a>` : 'any lease'],
					['Watermark', k.watermark], ['Written with token', k.token], ['Version', k.version], ['Type', k.content_type],
				]} />
				<p class="muted">A write with a token below the watermark is refused.</p>
				<${Value} name=${name} version=${k.version} />`}
			<h2>Refused writes</h2>
			<${Caveat} of=${history} what="its refused writes" />
			${refusals.length === 0 && history.state === 'known' && html`<p class="muted">None that is still on record.</p>`}
			${refusals.length > 0 && html`<ul class="plain">${refusals.map(r => html`<li key=${r.index}><a href=${link('refusals', refusalID(r))}>Token ${r.token}${r.holder && ' of ' + r.holder}</a> <span class="muted"><${Time} at=${r.time} /></span></li>`)}</ul>`}
			<${Gaps} of=${history.gaps.filter(g => g.missing !== 'holders')} />
		<//>`
}
