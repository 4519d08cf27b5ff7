// What the views share.

import { html, useLayoutEffect, useRef, useState } from './preact/htm-preact.js'
import { store } from './store.js'

const pageRows = 50

export const link = (view, name) => '#/' + view + (name === undefined ? '' : '/' + encodeURIComponent(name))

export const count = n => n.toLocaleString('en')

// plural words a number: plural(2, 'node') is "2 nodes".
export const plural = (n, one, many = one + 's') => count(n) + ' ' + (n === 1 ? one : many)

// span words a duration with its two largest units. It rounds up to seconds, as a countdown does.
export function span(ms) {
	const s = Math.max(0, Math.ceil(ms / 1000))
	const units = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']]
	const at = units.findIndex(([size]) => s >= size)
	if (at < 0) return '0\u00a0s'
	const [size, unit] = units[at], [smaller, lesser] = units[at + 1] ?? [1]
	const rest = Math.floor(s % size / smaller)
	const parts = [Math.floor(s / size), unit]
	if (rest && lesser) parts.push(rest, lesser)
	return parts.join('\u00a0') // in one line
}

// elapsed words a time that has passed. It never rounds up.
export function elapsed(ms) {
	if (ms < 1000) return Math.max(0, ms) + '\u00a0ms'
	if (ms < 10000) return Math.floor(ms / 100) / 10 + '\u00a0s'
	return span(ms - ms % 1000)
}

const sameDay = (a, b) => a.toDateString() === b.toDateString()

// Time shows when something happened, as the cluster tells it.
export function Time({ at }) {
	if (!at) return null
	const t = new Date(at)
	const clock = t.toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', second: '2-digit', hour12: false })
	const day = sameDay(t, new Date()) ? '' : t.toLocaleDateString([], { day: 'numeric', month: 'short' }) + ' '
	return html`<time datetime=${at} title=${t.toLocaleString()}>${day}${clock}</time>`
}

// Left counts down a holder's time, by the clock that never jumps. During an outage it can't: the cluster clock may stand still.
// Nor can it if the lease is not watched: the page then misses the renewals, so a working holder would seem to run out of time.
export function Left({ holder, watched, outdated }) {
	if (outdated) return html`<span class="left muted">time unknown</span>`
	if (!watched) return html`<span class="left"><span class="number">${span(holder.expires_in_ms)}</span><small class="muted">at the last look</small></span>`
	const ms = holder.until - performance.now()
	const part = Math.max(0, Math.min(1, ms / holder.ttl_ms))
	return html`<span class="left"><span class="number">${span(ms)}</span><span class="bar" aria-hidden="true"><span style=${{ transform: `scaleX(${part.toFixed(3)})` }}></span></span></span>`
}

const missing = { holders: 'Holders', refusals: 'Refused writes', both: 'Holders and refused writes' }
const whyMissing = { not_recorded: 'no node that answered has recorded them', dropped: 'they have given way to newer ones', limit: 'only the newest are shown' }

// Gaps says what may be missing in a history.
export const Gaps = ({ of }) => of.map(g => html`
	<p class="muted gap">${missing[g.missing]} may be missing${g.from && html` from <${Time} at=${g.from} />`}${g.until && html` until <${Time} at=${g.until} />`}: ${whyMissing[g.reason] ?? g.reason}.</p>`)

// refusalID names a refused write: several can share an entry.
export const refusalID = r => r.index + '/' + (r.key ?? '/' + r.token) // no key begins with a slash

// keyOf is the key of a refused write, as far as the viewer may see it.
export const keyOf = r => r.key ?? 'a key that you may not see'

const reasons = {
	below_watermark: 'the key has accepted a newer token',
	newer_issued: 'somebody else has got the lease since',
	not_on_record: 'the lease had ended',
	not_held: 'the lease is not held any more',
	wrong_lease: 'the key belongs to another lease',
	token_not_issued: 'the token was never issued',
}

// whyRefused words the reason. A lease is also wrong if the write named another one.
export function whyRefused(r) {
	if (r.reason === 'wrong_lease' && (!r.lease || r.lease === r.writer_lease)) return 'the token is of the wrong lease'
	// Without a known holder, nothing shows that the number ever was a token.
	if (r.reason === 'not_on_record' && !r.holder) return 'the token is not on record: its lease had ended, or it never was a token'
	if (r.reason === 'newer_issued' && !r.holder) return 'the lease has a newer token'
	if (r.reason === 'newer_issued' && r.holder === r.current_holder) return 'it has got the lease again since, with a newer token'
	return reasons[r.reason] ?? r.reason
}

/**
 * Caveat says why something is not known, and nothing if it is.
 * @param {{of: import('./store.js').Knowledge, what: string, role?: string}} props role is for a warning that it is out of date
 */
export function Caveat({ of, what, role }) {
	if (of.state === 'known') return null
	if (of.state === 'outdated') return html`<p class="caveat outdated" role=${role}>What you see of ${what} may be out of date.</p>`
	if (of.state === 'forbidden') return html`<p class="caveat muted">You may not read ${what}.</p>`
	return html`<p class="caveat muted">${of.problem ? `Could not read ${what}: ${of.problem}.` : 'Loading…'}</p>`
}

// within limits a statement about leases, keys or refused writes to those that the store lists.
export const within = kind => (store.scope ? ` under ${store.scope}*` : '') + (store.cutAfter[kind] ? ` among the first ${count(store[kind].size)}` : '')

// Search filters what is listed.
export function Search({ label, value, onInput }) {
	return html`<input type="search" class="search" aria-label=${label} placeholder=${label} value=${value} onInput=${e => onInput(e.target.value)} autocomplete="off" spellcheck="false" />`
}

/**
 * NoMatch says what a search has looked for, and where: No key has “x” in its name or lease.
 * @param {{what: string, text: string, fields: string}} props
 */
export const NoMatch = ({ what, text, fields }) => html`<p>No ${what} has “<bdi>${text}</bdi>” in its ${fields}.</p>`

// Rows is a table in pages. Arrow keys go from row to row. The children say that there are no items, so they
// are shown only if that is known. With more, there may be other items than those given.
export function Rows({ label, knowledge, head, items, more, row, children }) {
	const [first, setFirst] = useState(0)
	const start = Math.min(first, Math.max(0, Math.ceil(items.length / pageRows) - 1) * pageRows)
	const pages = useRef()
	// The rows of another page can be fewer or taller, which moves the button that has the focus.
	useLayoutEffect(() => {
		if (pages.current?.contains(document.activeElement)) pages.current.scrollIntoView({ block: 'nearest' })
	}, [start])
	// A button that is disabled would lose the focus, so it only says that it is.
	const turn = (label, to) => {
		const exists = to >= 0 && to < items.length
		return html`<button aria-disabled=${!exists} onClick=${() => exists && setFirst(to)}>${label}</button>`
	}
	const step = e => {
		const go = { ArrowDown: 1, ArrowUp: -1 }[e.key]
		const links = [...e.currentTarget.querySelectorAll('a.row')]
		const at = links.indexOf(document.activeElement)
		if (!go || at < 0) return
		e.preventDefault()
		links[at + go]?.focus()
	}
	const caveat = html`<${Caveat} of=${knowledge} what=${'these ' + label.toLowerCase()} role="alert" />`
	if (items.length === 0) return html`<div class="empty">${knowledge.state === 'known' ? children : caveat}</div>`
	return html`
		${caveat}
		<table class="rows" aria-label=${label} onKeyDown=${step}>
			<thead><tr>${head.map(([name, kind]) => html`<th scope="col" class=${kind}>${name}</th>`)}</tr></thead>
			<tbody>${items.slice(start, start + pageRows).map(row)}</tbody>
		</table>
		${items.length > pageRows && html`
			<nav class="pages" aria-label="Pages" ref=${pages}>
				${turn('Previous', start - pageRows)}
				<span class="number">${count(start + 1)}–${count(Math.min(start + pageRows, items.length))} of ${more && 'at least '}${count(items.length)}</span>
				${turn('Next', start + pageRows)}
			</nav>`}`
}

// Detail is what is said of one item, beside the list or in its place.
export function Detail({ view, name, title = name, kind, children }) {
	const heading = useRef()
	useLayoutEffect(() => heading.current.focus({ preventScroll: true }), [])
	const close = e => { if (e.key === 'Escape') location.hash = link(view) }
	return html`
		<article class="detail" aria-label=${kind + ' ' + title} onKeyDown=${close}>
			<header>
				<a class="back" href=${link(view)} aria-label="Close"><span aria-hidden="true">×</span></a>
				<p class="kind">${kind}</p>
				<h1 tabindex="-1" ref=${heading}>${title}</h1>
			</header>
			${children}
		</article>`
}

// Facts is a list of names and values. Those without a value are left out.
export const Facts = ({ of }) => html`<dl class="facts">${of.filter(([, value]) => value !== null && value !== undefined && value !== '').map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`

// limitName is the flag of a limit, if it has one.
export const limitName = l => (l.name === 'terraform-state' ? 'Terraform state size' : '--' + l.name)
