// What the views share.

import { html, useEffect, useLayoutEffect, useRef, useState } from './preact/htm-preact.js'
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

// Left counts down, by the clock that never jumps.
export function Left({ until, of }) {
	const ms = until - performance.now()
	const part = Math.max(0, Math.min(1, ms / of))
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

// whyEmpty says why nothing is listed, if that does not mean that there is nothing.
export const whyEmpty = () => (!store.loaded ? 'Loading…' : store.me.read.length === 0 ? 'You may not see these.' : '')

// Search filters what is listed.
export function Search({ label, value, onInput }) {
	return html`<input type="search" class="search" aria-label=${label} placeholder=${label} value=${value} onInput=${e => onInput(e.target.value)} autocomplete="off" spellcheck="false" />`
}

// Rows is a table in pages. Arrow keys go from row to row.
export function Rows({ label, head, items, row, children }) {
	const [first, setFirst] = useState(0)
	const start = Math.min(first, Math.max(0, Math.ceil(items.length / pageRows) - 1) * pageRows)
	const step = e => {
		const go = { ArrowDown: 1, ArrowUp: -1 }[e.key]
		const links = [...e.currentTarget.querySelectorAll('a.row')]
		const at = links.indexOf(document.activeElement)
		if (!go || at < 0) return
		e.preventDefault()
		links[at + go]?.focus()
	}
	if (items.length === 0) return html`<div class="empty">${children}</div>`
	return html`
		<table class="rows" aria-label=${label} onKeyDown=${step}>
			<thead><tr>${head.map(([name, kind]) => html`<th scope="col" class=${kind}>${name}</th>`)}</tr></thead>
			<tbody>${items.slice(start, start + pageRows).map(row)}</tbody>
		</table>
		${items.length > pageRows && html`
			<nav class="pages" aria-label="Pages">
				<button disabled=${start === 0} onClick=${() => setFirst(start - pageRows)}>Previous</button>
				<span class="number">${count(start + 1)}–${count(Math.min(start + pageRows, items.length))} of ${count(items.length)}</span>
				<button disabled=${start + pageRows >= items.length} onClick=${() => setFirst(start + pageRows)}>Next</button>
			</nav>`}`
}

// Detail is what is said of one item, beside the list or in its place.
export function Detail({ view, name, title = name, kind, children }) {
	const heading = useRef()
	useEffect(() => {
		heading.current.focus({ preventScroll: true })
		return () => setTimeout(() => document.activeElement === document.body && document.querySelector(`a.row[href="${CSS.escape(link(view, name))}"]`)?.focus({ preventScroll: true }))
	}, [name])
	const close = e => { if (e.key === 'Escape' && !document.querySelector('dialog[open]')) location.hash = link(view) }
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

// Action is a button that asks before it does something. why says why it can't be used; '': it can.
export function Action({ label, title, why, act, children }) {
	const [open, setOpen] = useState(false)
	const [failed, setFailed] = useState('')
	const [busy, setBusy] = useState(false)
	const dialog = useRef()
	useLayoutEffect(() => { if (open) dialog.current.showModal() }, [open])
	const go = async () => {
		setBusy(true)
		setFailed('')
		try {
			await act()
			setOpen(false)
			document.querySelector('.detail h1')?.focus() // what was done may have taken the button away
		} catch (e) {
			setFailed(e.message)
		}
		setBusy(false)
	}
	return html`
		<span class="action">
			<button disabled=${why !== ''} title=${why} onClick=${() => { setFailed(''); setOpen(true) }}>${label}</button>
			${open && html`
				<dialog ref=${dialog} aria-labelledby="ask" onClose=${() => setOpen(false)}>
					<h2 id="ask">${title}</h2>
					<div class="why">${children}</div>
					${failed && html`<p class="failed" role="alert">${failed}</p>`}
					<div class="buttons">
						<button onClick=${() => dialog.current.close()}>Keep it</button>
						<button class="main" disabled=${busy} onClick=${go}>${label}</button>
					</div>
				</dialog>`}
		</span>`
}

// limitName is the flag of a limit, if it has one.
export const limitName = l => (l.name === 'terraform-state' ? 'Terraform state size' : '--' + l.name)
