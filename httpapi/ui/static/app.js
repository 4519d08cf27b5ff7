// The frame of the page: what is looked at, how the connection is, and who looks.

import { html, render, useLayoutEffect, useState } from './preact/htm-preact.js'
import { hasToken, setToken } from './api.js'
import { Dialog, Notice } from './actions.js'
import { restart, run, showName, showScope } from './connection.js'
import { focusHeading, focusPlace, rescueFocus } from './focus.js'
import { Jobs } from './jobs.js'
import { Keys } from './keys.js'
import { Leases } from './leases.js'
import { Nodes } from './nodes.js'
import { count, link } from './parts.js'
import { Refusals } from './refusals.js'
import { keepScroll } from './scroll.js'
import { away, awayNode, knowledge, onChange, others, pageOf, scopes, store, whyAway } from './store.js'
import { Warnings } from './warnings.js'

const drawEveryMS = 100 // at the most, however much happens
const countEveryMS = 500 // for what counts down

const views = { leases: ['Leases', Leases], jobs: ['Jobs', Jobs], keys: ['Keys', Keys], refusals: ['Refused', Refusals], nodes: ['Nodes', Nodes] }

// place is what the URL's fragment names: a view, and perhaps one item of it.
function place() {
	const [, view, name] = location.hash.match(/^#\/([a-z]+)(?:\/(.+))?$/) ?? []
	if (!Object.hasOwn(views, view)) return ['leases']
	try {
		return [view, name && decodeURIComponent(name)]
	} catch {
		return [view]
	}
}

// placeName is the lease or key that the address is about, if any.
function placeName() {
	const [view, name] = place()
	if (view === 'refusals') return name?.match(/^\d+\/([^/].*)$/s)?.[1] // see refusalID
	return view === 'leases' || view === 'keys' ? name : undefined
}

let seen // index of the newest refused write that somebody has had the chance to see

const badge = {
	refusals() {
		const news = store.refusals.filter(r => r.index > seen).length
		return news > 0 && html` <span class="pill bad">${count(news)}<span class="hidden"> new</span></span>`
	},
	nodes() {
		if (knowledge('nodes').state !== 'known') return null
		const all = store.cluster.nodes, up = all.filter(n => n.healthy)
		return up.length < all.length && html` <span class="pill warn">${up.length} of ${all.length} ready</span>`
	},
}

function App() {
	const [view, name] = place()
	const Shown = views[view][1]
	if (!store.loaded) seen = undefined
	else if (seen === undefined || view === 'refusals') seen = store.refusals[0]?.index ?? 0
	return html`
		<header class="top">
			<a class="brand" href="#/leases"><img src="static/icon.svg" alt="" width="18" height="18" />fencepost</a>
			<nav aria-label="Views">${Object.entries(views).map(([id, [label]]) => html`<a href=${'#/' + id} aria-current=${id === view ? 'page' : null}>${label}${badge[id]?.()}</a>`)}</nav>
			<div class="who">${view !== 'jobs' && html`<${Scope} />`}<${Connection} /><${Me} /></div>
		</header>
		<${Trouble} />
		<${Warnings} />
		${store.notice && html`<${Notice} text=${store.notice} />`}
		<main class=${name === undefined || store.state === 'signin' ? '' : 'open'}>${store.state === 'signin' ? html`<${SignIn} />` : html`<${Shown} key=${store.viewer} name=${name} />`}</main>
		${store.question && html`<${Dialog} key=${store.question} question=${store.question} />`}`
}

function Connection() {
	const [how, text] = {
		connecting: ['', 'Connecting'], live: ['good', 'Live'], polling: ['', 'Every 10 s'], stale: ['bad', 'Out of date'], lost: ['bad', 'Reconnecting'], signin: ['', 'Signed out'],
	}[store.state]
	return html`<span class=${'state ' + how} role="status">${text}${store.state === 'live' && html` <span class="node">${away() ? awayNode()?.name : store.home}</span>`}</span>`
}

// Trouble says what is wrong with what is shown.
function Trouble() {
	if (store.state === 'lost' || store.state === 'stale') {
		return html`<div class="trouble" role="alert">${store.problem} ${!store.anyAnswers && 'No node answers this page. '}What you see may be out of date. Trying every node…${' '}
			${others().map(n => html`<a key=${n.name} href=${pageOf(n)}>Open ${n.name}</a> `)}</div>`
	}
	if (away() && awayNode()) {
		return html`<div class="trouble calm" role="status">${whyAway()} You see what ${awayNode().name} says. To change something, <a href=${pageOf(awayNode())}>open the page of ${awayNode().name}</a>.</div>`
	}
	return null
}

// Scope chooses among the names that somebody may read.
function Scope() {
	if (!store.me || scopes().length < 2) return null
	return html`<select aria-label="Names that are shown" value=${store.scope} onChange=${e => showScope(e.target.value)}>${scopes().map(p => html`<option key=${p} value=${p}>${p}*</option>`)}</select>`
}

const rights = { read: 'read', acquire: 'acquire', write: 'write', watch: 'watch' }

function Me() {
	if (!store.me?.principal) return null
	const leave = () => { setToken(''); location.reload() }
	return html`
		<details class="me">
			<summary>${store.me.principal}</summary>
			<div>
				<dl class="facts" tabindex="0">
					<div><dt>Name</dt><dd>${store.me.principal}</dd></div>
					${Object.entries(rights).map(([a, label]) => html`<div><dt>May ${label}</dt><dd>${store.me[a].length === 0 ? 'nothing' : store.me[a].includes('') ? 'everything' : store.me[a].map(p => p + '*').join(', ')}</dd></div>`)}
					<div><dt>Admin</dt><dd>${store.me.admin ? 'yes' : 'no'}</dd></div>
				</dl>
				${hasToken() && html`<button onClick=${leave}>Sign out</button>`}
			</div>
		</details>`
}

// whyRejected words the node's refusal for somebody who has typed an auth token, and has sent no header.
function whyRejected() {
	const [, expiry] = store.problem.match(/ expired at (\S+)$/) ?? []
	if (expiry) return `This auth token expired at ${expiry}. Ask an admin for a new one.`
	return 'This auth token is not valid. It may be mistyped, or an admin may have removed or replaced it.'
}

function SignIn() {
	const [text, setText] = useState('')
	useLayoutEffect(focusHeading, [])
	const enter = e => {
		e.preventDefault()
		setToken(text.trim())
		restart()
	}
	return html`
		<form class="signin" onSubmit=${enter}>
			<h1>Who are you?</h1>
			<label>Your token<input type="password" value=${text} onInput=${e => setText(e.target.value)} autocomplete="off" required pattern="\\s*[!-~]+\\s*" title="An auth token has only ASCII letters, digits and punctuation, and no spaces" /></label>
			${hasToken() && html`<p class="failed" role="alert">${whyRejected()}</p>`}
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
	keepScroll(() => render(html`<${App} />`, root))
	root.style.setProperty('--header', root.querySelector('.top').offsetHeight + 'px') // it wraps on a small screen
	rescueFocus()
}
const drawSoon = () => {
	if (!due) setTimeout(draw, drawEveryMS)
	due = true
}

let shownPlace = place()
addEventListener('hashchange', () => {
	showName(placeName())
	draw()
	focusPlace(link(...shownPlace))
	shownPlace = place()
})

onChange(drawSoon)
showName(placeName())
setInterval(drawSoon, countEveryMS)
draw()
run()
