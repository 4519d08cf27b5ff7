// What the page knows of the cluster: first from lists, then from the one stream of events.
// All instants are of performance.now(), reckoned from the durations that the API gives.

import { Refusal, askNode, askedNode, events, isReady, read } from './api.js'

const mostItems = 20_000 // leases, and keys, that the page takes
const mostRefusals = 1000
const pageItems = 1000
const keptMS = 10 * 60_000 // the cluster forgets a lease that ended so long ago
const clusterEveryMS = 2000
const relistEveryMS = 10_000 // for those who may not watch

export const store = {
	state: 'connecting', // then 'live', 'polling', 'lost' or 'signin'
	problem: '', // why it is not live
	me: null, // what the caller may do
	scope: '', // only names that begin so
	home: '', // name of the node that the page came from
	cluster: null,
	leases: new Map(),
	keys: new Map(),
	more: { leases: false, keys: false }, // than the page takes
	refusals: [], // newest first
	refusalGaps: [], // what may be missing among them
	loaded: false,
}

let changed = () => {}
export const onChange = f => { changed = f }

export const may = (action, name) => store.me !== null && store.me[action].some(prefix => name.startsWith(prefix))

export const mayLookBack = name => may('read', name) || may('watch', name)

const origin = n => location.protocol + '//' + n.http_addr
export const pageOf = n => origin(n) + '/ui/' + location.hash

// others are the members that can be asked in place of the one this page came from.
export const others = () => (store.cluster?.nodes ?? []).filter(n => n.name !== store.home)

// Other nodes answer only a member's page. Behind a proxy, failover is the proxy's job.
const isOwn = n => [location.host, location.host + ':80', location.host + ':443'].includes(n.http_addr.toLowerCase()) ||
	(location.hostname === 'localhost' && n.http_addr.endsWith(':' + location.port))
const fallbacks = () => (store.cluster?.nodes.some(isOwn) ? others().map(origin) : [])

export const away = () => askedNode() !== ''
export const awayNode = () => others().find(n => origin(n) === askedNode())

const leaseOf = (name, l) => ({ ...l, name, holders: l.holders.map(h => ({ ...h, until: performance.now() + h.expires_in_ms })), graceUntil: performance.now() + l.grace_ms, endedAt: performance.now() })

const order = {} // names of leases, and of keys, as they are sorted; none: they have changed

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

function replace(kind, items) {
	store[kind] = items
	delete order[kind]
	changed()
}

async function list(kind, make) {
	const fresh = new Map()
	let from, after = ''
	do {
		const query = new URLSearchParams({ limit: pageItems, prefix: store.scope, after, consistency: 'stale' })
		const { index, body } = await read(`/v1/${kind === 'keys' ? 'kv' : kind}?${query}`)
		from ??= index
		for (const item of body[kind]) fresh.set(item.name ?? item.key, make(item))
		after = body.next
		if (store[kind].size < fresh.size) replace(kind, new Map(fresh)) // something to look at until all are here
	} while (after && fresh.size < mostItems)
	replace(kind, fresh)
	store.more[kind] = after !== ''
	return from
}

// load lists everything, and returns the index from which on events are news.
async function load() {
	const who = await read('/v1/whoami')
	store.me = who.body
	const nodes = lookAtNodes() // to go on with if this one fails
	if (!away()) store.home = who.node
	if (!store.me.read.includes(store.scope) && store.me.read.length > 0) store.scope = store.me.read.toSorted()[0]
	let from = who.index
	if (store.me.read.length > 0) {
		from = await list('leases', l => leaseOf(l.name, l))
		await list('keys', k => k)
	}
	if (mayLookBack(store.scope)) {
		const { body } = await read('/v1/refusals?' + new URLSearchParams({ prefix: store.scope, limit: mostRefusals, consistency: 'stale' }))
		store.refusals = body.refusals.reverse()
		store.refusalGaps = body.gaps
	}
	await nodes
	store.loaded = true
	changed()
	return from + 1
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

function apply(e) {
	if (eventHandlers[e.kind]) {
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
		put('keys', e.key, { content_type: '', ...k, key: e.key, version: e.version, token: e.token, watermark: e.watermark, lease: e.lease ?? '' })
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

// forget drops what the cluster has forgotten, too.
function forget() {
	for (const [name, l] of store.leases) {
		if (!l.held && l.queue_length === 0 && performance.now() - l.endedAt > keptMS) drop('leases', name)
	}
}

let stop = new AbortController() // of the stream that is open

// restart lists everything anew: somebody else looks, or at other names.
export function restart() {
	from = 0
	stop.abort()
}

let from = 0 // the index that the stream goes on with; 0: list first

// A hidden page has no stream: browsers open no more than six connections to one node.
document.addEventListener('visibilitychange', () => document.hidden && restart())
const visible = () => new Promise(done => (document.hidden ? document.addEventListener('visibilitychange', () => done(visible()), { once: true }) : done()))

// follow returns when the stream has ended; true: by our own wish.
async function follow() {
	await visible()
	stop = new AbortController()
	const start = from || await load()
	if (stop.signal.aborted) return true
	if (!may('watch', store.scope)) {
		store.state = 'polling'
		changed()
		await pause(relistEveryMS, stop.signal)
		return true
	}
	from = start
	for await (const { found, reached } of events({ from, renewals: true, prefix: store.scope }, stop.signal)) {
		const news = store.state !== 'live' || found.some(e => e.kind !== 'renewed') // renewals are seen when it counts down
		store.state = 'live'
		for (const e of found) {
			if (e.kind === 'restored') {
				restart()
				return true
			}
			apply(e)
		}
		from = Math.max(from, reached + 1)
		if (news) changed()
	}
}

const pause = (ms, signal) => new Promise(done => {
	const timer = setTimeout(done, ms)
	signal?.addEventListener('abort', () => { clearTimeout(timer); done() })
})

// run keeps the page up to date for as long as it is open. If a node fails, it goes on with the next.
export async function run() {
	keepCluster()
	setInterval(forget, 60_000)
	for (let failures = 0; ; failures++) {
		try {
			if (await follow()) continue
			failures = 0
		} catch (e) {
			if (stop.signal.aborted) continue
			if (e instanceof Refusal && e.code === 'compacted') {
				from = 0
				continue
			}
			if (e instanceof Refusal && e.status === 401) {
				store.state = 'signin'
				store.problem = e.message
				changed()
				await new Promise(done => stop.signal.addEventListener('abort', done))
				store.state = 'connecting'
				continue
			}
			store.problem = e instanceof Refusal ? e.message : ''
		}
		store.state = 'lost'
		changed()
		const nodes = ['', ...fallbacks()]
		askNode(nodes[(nodes.indexOf(askedNode()) + 1) % nodes.length])
		lookAtNodes()
		await pause(failures <= others().length ? 100 : 1000)
	}
}

// lookAtNodes asks for what is in no event: how the nodes are.
async function lookAtNodes() {
	if (document.hidden || store.state === 'signin') return
	const asked = askedNode()
	try {
		const { body } = await read('/v1/cluster').catch(e => {
			if (e instanceof Refusal && e.status === 401) throw e
			return read('/v1/cluster?consistency=stale')
		})
		if (asked !== askedNode()) return
		store.cluster = body
		changed()
	} catch {
		// The stream finds out what is wrong.
	}
}

// keepCluster also returns to the node that this page came from when that is back.
async function keepCluster() {
	for (;; await pause(clusterEveryMS)) {
		await lookAtNodes()
		if (away() && !document.hidden && store.state !== 'lost' && await isReady()) {
			askNode('')
			stop.abort()
		}
	}
}
