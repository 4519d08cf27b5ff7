// What the page knows of the cluster: first from lists, then from the one stream of events.
// connection.js fills it. All instants are of performance.now(), reckoned from the durations that the API gives.

import { abortReads, askedNode } from './api.js'

export const mostRefusals = 1000
const keptMS = 10 * 60_000 // the cluster forgets a lease that ended so long ago
const clusterKnownMS = 10_000 // the status is read every few seconds

/**
 * Knowledge says how well the page knows something. Only what is known may be called free, empty or missing.
 * @typedef {object} Knowledge
 * @property {'known' | 'loading' | 'forbidden' | 'outdated'} state known: from a read that was not stale, and kept up to date since
 * @property {string} [problem] why it is still loading
 */

// noLists is what the store has of a scope before it is listed.
const noLists = () => ({
	leases: new Map(),
	keys: new Map(),
	cutAfter: { leases: '', keys: '' }, // the last name that is listed, if there are more than the page takes
	refusals: [], // newest first
	refusalGaps: [], // what may be missing among them
	loaded: false,
	current: false, // the lists are not stale, and a watch or polling keeps them so
	index: 0, // of the log, up to which the lists have every change
})

// noViewer is what the store has before somebody signs in.
const noViewer = () => ({
	...noLists(),
	me: null, // what the caller may do
	scope: null, // only names that begin so are listed; it is set with me
	cluster: null,
	clusterAt: -Infinity, // when that was read
	question: null, // of the open dialog
	notice: '', // about the last change
})

export const store = {
	...noViewer(),
	state: 'connecting', // then 'live', 'polling', 'stale' (the node refuses), 'lost' (it doesn't answer) or 'signin'
	problem: '', // why it is in one of the last three
	home: '', // name of the node that the page came from
	members: [], // of the last status that named any: a node that has restarted alone may know none
	homeAnswers: true,
	anyAnswers: true, // of the nodes that the page can ask
	// These count, so that views can tell when to drop what they have read, or to read it again.
	viewer: 0,
	outages: 0,
	loads: 0,
}

let listener = () => {}
export const onChange = f => { listener = f }
export const changed = () => listener()

export const may = (action, name) => store.me !== null && store.me[action].some(prefix => name.startsWith(prefix))

export const mayLookBack = name => may('read', name) || may('watch', name)

// permissionName is the name whose permissions apply to a key: a part of a Terraform state has those of the state.
// The server has the same function, in service/statekeys.go.
export const permissionName = key => key.match(/^(tf\/.*)\/(?:\.last|\.next|(?:\d|10)(?:\.[1-9]\d{0,2})?)$/s)?.[1] ?? key

// scopes are the prefixes that the viewer can choose from. Those that may only be watched have just refused writes.
export function scopes() {
	if (may('read', '')) return ['']
	return [...new Set([...store.me.read.toSorted(), ...store.me.watch.filter(p => !may('read', p)).sort()])]
}

// scopeFor returns a scope that has the name, if there is a name and such a scope. It prefers the present one.
export function scopeFor(name) {
	const all = scopes(), present = all.filter(p => p === store.scope)
	const having = name === undefined ? [] : [...present, ...all].filter(p => name.startsWith(p))
	return having.find(p => may('read', p)) ?? having[0] ?? present[0] ?? all[0] ?? ''
}

export function setScope(scope) {
	Object.assign(store, noLists(), { scope })
	if (store.state === 'live' || store.state === 'polling') store.state = 'connecting'
	order = {}
	changed()
}

// outdate marks all that was read so far as out of date.
export function outdate(state, problem = '') {
	if (store.current || state !== store.state) store.outages++
	Object.assign(store, { state, problem, current: false })
	changed()
}

// forgetViewer drops all that was loaded with an auth token, or with permissions, that the page no longer has.
export function forgetViewer(state, problem = '') {
	abortReads()
	Object.assign(store, noViewer(), { state, problem, viewer: store.viewer + 1 })
	order = {}
	changed()
}

/**
 * knowledge says how well one of the store's lists is known, or the status of the nodes.
 * @param {'leases' | 'keys' | 'refusals' | 'nodes'} kind
 * @returns {Knowledge}
 */
export function knowledge(kind) {
	if (kind === 'nodes') return { state: !store.cluster ? 'loading' : performance.now() - store.clusterAt < clusterKnownMS ? 'known' : 'outdated' }
	if (store.me && !(kind === 'refusals' ? mayLookBack(store.scope) : may('read', store.scope))) return { state: 'forbidden' }
	return { state: !store.loaded ? 'loading' : store.current ? 'known' : 'outdated' }
}

// isListed says whether a list has this name, if it exists.
const isListed = (kind, name) => may('read', store.scope) && name.startsWith(store.scope) && (!store.cutAfter[kind] || name <= store.cutAfter[kind] || store[kind].has(name))

// isWatched says whether the store hears of every change to the lease or key of this name.
export const isWatched = name => store.state === 'live' && isListed('leases', name) && isListed('keys', name)

export const origin = n => location.protocol + '//' + n.http_addr
export const pageOf = n => origin(n) + '/ui/' + location.hash

// others are the members that can be asked in place of the one this page came from.
export const others = () => store.members.filter(n => n.name !== store.home)

export const away = () => askedNode() !== ''
export const awayNode = () => others().find(n => origin(n) === askedNode())

// whyAway says why the page doesn't ask the node that it came from.
export const whyAway = () => store.home + (store.homeAnswers ? ' is not ready.' : ' does not answer.')

export const leaseOf = l => ({ ...l, holders: l.holders.map(h => ({ ...h, until: performance.now() + h.expires_in_ms })), graceUntil: performance.now() + l.grace_ms, endedAt: performance.now() })

let order = {} // names of leases, and of keys, as they are sorted; none: they have changed

// sorted is all leases, or all keys, by name.
export function sorted(kind) {
	order[kind] ??= [...store[kind].keys()].sort()
	return order[kind].map(name => store[kind].get(name))
}

function put(kind, name, item) {
	if (!store[kind].has(name)) delete order[kind]
	store[kind].set(name, item)
}

function drop(kind, name) {
	if (store[kind].delete(name)) delete order[kind]
}

export function replace(kind, items, cutAfter) {
	store[kind] = items
	store.cutAfter[kind] = cutAfter
	delete order[kind]
	changed()
}

const eventHandlers = {
	granted(e, l) {
		l.holders = l.holders.filter(h => h.token !== e.token)
		l.holders.push({ holder: e.holder, token: e.token, take: e.take, ttl_ms: e.ttl_ms, renewals: 0, metadata: e.metadata ?? {}, since: e.time, until: performance.now() + e.ttl_ms })
		l.last_token = e.token
		l.slots = e.slots
		if (l.blocked) Object.assign(l, { blocked: false, graceUntil: 0 })
	},
	renewed(e, l) {
		const h = l.holders.find(h => h.token === e.token)
		if (h) Object.assign(h, { ttl_ms: e.ttl_ms, until: Math.max(h.until, performance.now() + e.ttl_ms), renewals: h.renewals + 1 })
	},
	released(e, l) {
		l.holders = l.holders.filter(h => h.token !== e.previous_token)
		if (e.reason === 'restored') l.graceUntil = 0 // an admin has unblocked it
	},
	expired(e, l) {
		l.holders = l.holders.filter(h => h.token !== e.previous_token)
		l.graceUntil = Math.max(l.graceUntil, performance.now() + (e.grace_ms ?? 0)) // another holder may block it for longer
	},
	queued() {},
	dequeued() {},
}

export function apply(e) {
	if (eventHandlers[e.kind]) {
		if (!isListed('leases', e.name)) return // an event tells of one holder, and there may be others
		const l = store.leases.get(e.name) ?? { name: e.name, holders: [], slots: 1, queue_length: 0, graceUntil: 0, last_token: 0 }
		eventHandlers[e.kind](e, l)
		if (e.kind === 'renewed') return
		l.queue_length = e.queue_length ?? 0
		l.index = e.index // so that whoever looks at it knows that there is news
		l.held = l.holders.length > 0
		l.endedAt = performance.now()
		put('leases', e.name, l)
		return
	}
	const k = store.keys.get(e.key)
	switch (e.kind) {
	case 'put':
		if (isListed('keys', e.key)) put('keys', e.key, { key: e.key, version: e.version, token: e.token, watermark: e.watermark, lease: e.lease ?? '' })
		break
	case 'deleted':
		drop('keys', e.key)
		break
	case 'fenced':
	case 'moved':
		if (k) Object.assign(k, { watermark: e.watermark, lease: e.lease ?? '' })
		break
	case 'refused':
		if (store.refusals[0]?.index >= e.index && store.refusals.some(r => r.index === e.index && r.key === e.key && r.token === e.token)) break
		store.refusals.unshift(e)
		if (store.refusals.length > mostRefusals) store.refusalGaps = [{ missing: 'refusals', reason: 'limit', until: store.refusals.pop().time }, ...store.refusalGaps.filter(g => g.reason !== 'limit')]
		break
	}
}

// forgetEnded drops what the cluster has forgotten, too.
export function forgetEnded() {
	if (!store.current) return
	for (const [name, l] of store.leases) {
		const inUse = l.held || l.queue_length > 0 || l.graceUntil > performance.now() // a restore can block a lease for hours
		if (!inUse && performance.now() - l.endedAt > keptMS) drop('leases', name)
	}
}
