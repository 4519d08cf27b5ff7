// The frame of the page: what is looked at, how the connection is, and who looks.

import { html, render, useState } from './preact/htm-preact.js'
import { hasToken, setToken } from './api.js'
import { Jobs } from './jobs.js'
import { Keys } from './keys.js'
import { Leases } from './leases.js'
import { Nodes } from './nodes.js'
import { count } from './parts.js'
import { Refusals } from './refusals.js'
import { away, awayNode, onChange, others, pageOf, restart, run, store } from './store.js'
import { Warnings } from './warnings.js'

const drawEveryMS = 100 // at the most, however much happens
const countEveryMS = 500 // for what counts down

const views = { leases: ['Leases', Leases], jobs: ['Jobs', Jobs], keys: ['Keys', Keys], refusals: ['Refused', Refusals], nodes: ['Nodes', Nodes] }

// place is what the URL's fragment names: a view, and perhaps one item of it.
function place() {
	const [, view, name] = location.hash.match(/^#\/([a-z]+)(?:\/(.+))?$/) ?? []
	if (!views[view]) return ['leases']
	try {
		return [view, name && decodeURIComponent(name)]
	} catch {
		return [view]
	}
}

let seen // index of the newest refused write that somebody has had the chance to see

const badge = {
	refusals() {
		const news = store.refusals.filter(r => r.index > seen).length
		return news > 0 && html` <span class="pill bad">${count(news)}<span class="hidden"> new</span></span>`
	},
	nodes() {
		const all = store.cluster?.nodes ?? [], up = all.filter(n => n.healthy)
		return up.length < all.length && html` <span class="pill warn">${up.length} of ${all.length}</span>`
	},
}

function App() {
	const [view, name] = place()
	const Shown = views[view][1]
	if (store.loaded && (seen === undefined || view === 'refusals')) seen = store.refusals[0]?.index ?? 0
	return html`
		<header class="top">
			<a class="brand" href="#/leases"><img src="static/icon.svg" alt="" width="18" height="18" />fencepost</a>
			<nav aria-label="Views">${Object.entries(views).map(([id, [label]]) => html`<a href=${'#/' + id} aria-current=${id === view ? 'page' : null}>${label}${badge[id]?.()}</a>`)}</nav>
			<div class="who">${view !== 'jobs' && html`<${Scope} />`}<${Connection} /><${Me} /></div>
		</header>
		<${Trouble} />
		<${Warnings} />
		${store.state === 'signin' ? html`<main><${SignIn} /></main>` : html`<main class=${name === undefined ? '' : 'open'}><${Shown} name=${name} /></main>`}`
}

function Connection() {
	const [how, text] = {
		connecting: ['', 'Connecting'], live: ['good', 'Live'], polling: ['', 'Every 10 s'], lost: ['bad', 'Reconnecting'], signin: ['', 'Signed out'],
	}[store.state]
	return html`<span class=${'state ' + how} role="status">${text}${store.state === 'live' && html` <span class="node">${away() ? awayNode()?.name : store.home}</span>`}</span>`
}

// Trouble says what is wrong with what is shown.
function Trouble() {
	if (store.state === 'lost') {
		return html`<div class="trouble" role="alert">No connection${store.home && ' to ' + store.home}. What you see may be out of date. ${store.problem} Trying every node…${' '}
			${others().map(n => html`<a key=${n.name} href=${pageOf(n)}>Open ${n.name}</a> `)}</div>`
	}
	if (away() && awayNode()) {
		return html`<div class="trouble calm" role="status">${store.home} does not answer. You see what ${awayNode().name} says. To change something, <a href=${pageOf(awayNode())}>open the page of ${awayNode().name}</a>.</div>`
	}
	return null
}

// Scope chooses among the names that somebody may read.
function Scope() {
	if (!store.me || store.me.read.length < 2 || store.me.read.includes('')) return null
	const choose = e => { store.scope = e.target.value; restart() }
	return html`<select aria-label="Names that are shown" onChange=${choose}>${store.me.read.toSorted().map(p => html`<option key=${p} value=${p} selected=${p === store.scope}>${p}*</option>`)}</select>`
}

const rights = { read: 'read', acquire: 'acquire', write: 'write', watch: 'watch' }

function Me() {
	if (!store.me?.principal) return null
	const leave = () => { setToken(''); location.reload() }
	return html`
		<details class="me">
			<summary>${store.me.principal}</summary>
			<div>
				<dl class="facts">${Object.entries(rights).map(([a, label]) => html`<div><dt>May ${label}</dt><dd>${store.me[a].length === 0 ? 'nothing' : store.me[a].includes('') ? 'everything' : store.me[a].map(p => p + '*').join(', ')}</dd></div>`)}
					<div><dt>Admin</dt><dd>${store.me.admin ? 'yes' : 'no'}</dd></div>
				</dl>
				${hasToken() && html`<button onClick=${leave}>Sign out</button>`}
			</div>
		</details>`
}

function SignIn() {
	const [text, setText] = useState('')
	const enter = e => {
		e.preventDefault()
		setToken(text.trim())
		restart()
	}
	return html`
		<form class="signin" onSubmit=${enter}>
			<h1>Who are you?</h1>
			<label>Your token<input type="password" value=${text} onInput=${e => setText(e.target.value)} autocomplete="off" required autofocus pattern="\\s*[!-~]+\\s*" title="Tokens have only letters and digits" /></label>
			${hasToken() && html`<p class="failed" role="alert">${store.problem}</p>`}
			<button class="main">Continue</button>
			<p class="muted">An admin gets one for you with <code>fencepost auth add</code>. This tab keeps it until you sign out.</p>
		</form>`
}

const root = document.body.appendChild(document.createElement('div'))
root.id = 'page'

let due = false
const draw = () => {
	due = false
	const [view, name] = place()
	document.title = (name === undefined ? views[view][0] : name) + ' · fencepost'
	render(html`<${App} />`, root)
}
const drawSoon = () => {
	if (!due) setTimeout(draw, drawEveryMS)
	due = true
}

onChange(drawSoon)
addEventListener('hashchange', draw)
setInterval(drawSoon, countEveryMS)
draw()
run()
