// Guarded keys. Their values are shown only to who asks for them.

import { html, useState } from './preact/htm-preact.js'
import { readValue } from './api.js'
import { Detail, Facts, Gaps, Rows, Search, Time, count, link, plural, refusalID, whyEmpty } from './parts.js'
import { useHistory } from './lease.js'
import { mayLookBack, sorted, store } from './store.js'

const shownBytes = 4096 // of a value

export function Keys({ name }) {
	const [text, setText] = useState('')
	const wanted = text.toLowerCase()
	const shown = sorted('keys').filter(k => wanted === '' || k.key.toLowerCase().includes(wanted) || k.lease.toLowerCase().includes(wanted))
	return html`
		<section class="list" aria-label="Keys">
			<div class="tools"><h1>Keys</h1><${Search} label="Find a key or its lease" value=${text} onInput=${setText} /></div>
			${store.more.keys && html`<p class="note">There are more keys than this page takes. These are the first ${count(store.keys.size)} by name.</p>`}
			<${Rows} key=${text} label="Keys" items=${shown} head=${[['Key'], ['Belongs to', 'wide'], ['Watermark', 'figure']]} row=${k => html`
				<tr key=${k.key} aria-current=${k.key === name ? 'true' : null}>
					<td class="name"><a class="row" href=${link('keys', k.key)}>${k.key}</a><span class="narrow">${k.lease || 'any lease'}</span></td>
					<td class="wide">${k.lease || html`<span class="muted">any lease</span>`}</td>
					<td class="figure number">${k.watermark}</td>
				</tr>`}>
				${whyEmpty() ? html`<p>${whyEmpty()}</p>` : store.keys.size > 0 ? html`<p>No key is like that.</p>` : html`<p>No key has a value yet.</p>`}
			<//>
		</section>
		${name !== undefined && html`<${Key} name=${name} key=${name} />`}`
}

function Key({ name }) {
	const k = store.keys.get(name)
	const history = useHistory(name)
	const refusals = history.refusals.filter(r => r.key === name).reverse()
	return html`
		<${Detail} view="keys" kind="Key" name=${name}>
			${k ? html`
				<${Facts} of=${[
					['Belongs to', k.lease ? html`<a href=${link('leases', k.lease)}>${k.lease}</a>` : 'any lease'],
					['Watermark', k.watermark], ['Written with token', k.token], ['Version', k.version], ['Type', k.content_type],
				]} />
				<p class="muted">A write with a token below the watermark is refused.</p>
				<${Value} name=${name} key=${k.version} />` : html`<p class="empty">${store.loaded ? 'This key has no value.' : 'Loading…'}</p>`}
			<h2>Refused writes</h2>
			${refusals.length === 0 ? html`<p class="muted">${history.loaded || !mayLookBack(name) ? 'None that is still on record.' : 'Loading…'}</p>` : html`<ul class="plain">${refusals.map(r => html`<li key=${r.index}><a href=${link('refusals', refusalID(r))}>Token ${r.token}${r.holder && ' of ' + r.holder}</a> <span class="muted"><${Time} at=${r.time} /></span></li>`)}</ul>`}
			<${Gaps} of=${history.gaps.filter(g => g.missing !== 'holders')} />
		<//>`
}

// Value is asked for with a click: it can be secret, and large.
function Value({ name }) {
	const [value, setValue] = useState(null)
	const [failed, setFailed] = useState('')
	const show = () => readValue(name).then(setValue, e => setFailed(e.message))
	if (failed) return html`<p class="failed" role="alert">${failed}</p>`
	if (!value) return html`<button onClick=${show}>Show the value</button>`
	let text
	try {
		text = new TextDecoder('utf-8', { fatal: true }).decode(value.slice(0, shownBytes), { stream: true })
	} catch {
		text = [...new Uint8Array(value.slice(0, shownBytes / 16))].map(b => b.toString(16).padStart(2, '0')).join(' ')
	}
	return html`<pre tabindex="0" aria-label="Value">${text}</pre><p class="muted">${plural(value.byteLength, 'byte')}${value.byteLength > shownBytes && ', of which this is the beginning'}</p>`
}
