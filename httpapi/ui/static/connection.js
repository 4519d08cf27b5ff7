// Keeps the store up to date: lists everything, then watches or polls, and goes on with another node if one fails.
//
// After every interruption the page lists again. Resuming the watch would not do: the cluster clock
// stops during an outage, and events don't tell how much time a lease has left.

import { Refusal, askNode, askedNode, events, isOutage, probe, read, whoami } from './api.js'
import { apply, away, awayNode, changed, forgetEnded, forgetViewer, leaseOf, may, mayLookBack, mostRefusals, origin, others, outdate, replace, scopeFor, setScope, store } from './store.js'

const mostItems = 20_000 // leases, and keys, that the page takes
export const pageItems = 1000
const checkEveryMS = 2000 // the node, the viewer's permissions, and the cluster's status
const relistEveryMS = 10_000 // for those who may not watch
const retryEveryMS = 1000
const clockSlackMS = 2500 // the cluster clock moves in steps of a second, and answers take time

let attempt = new AbortController() // ends the present call of follow
let openName // of the lease or key that the address names

// restart lists everything anew. That closes the watch, so the lists are out of date meanwhile.
export function restart() {
	if (store.state === 'live') outdate('connecting')
	attempt.abort()
}

/**
 * showScope lists the names with another of the viewer's prefixes.
 * @param {string} scope
 */
export function showScope(scope) {
	if (scope === store.scope) return
	setScope(scope)
	restart()
}

/**
 * showName lists the prefix that has a lease or key.
 * @param {string} [name]
 */
export function showName(name) {
	openName = name
	if (store.me) showScope(scopeFor(name))
}

/**
 * pause rejects if the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} [signal]
 */
function pause(ms, signal) {
	return new Promise((done, fail) => {
		signal?.throwIfAborted()
		const stop = () => fail(signal.reason)
		signal?.addEventListener('abort', stop)
		setTimeout(() => {
			signal?.removeEventListener('abort', stop)
			done()
		}, ms)
	})
}

/**
 * readPage reads one page of leases or keys, in the form that the store keeps.
 * @param {'leases' | 'keys'} kind
 * @param {Record<string, string>} query
 * @param {AbortSignal} [signal]
 * @returns {Promise<{items: object[], next: string, index: number}>} next is '' on the last page
 */
export async function readPage(kind, query, signal) {
	const { body, index } = await read(kind === 'keys' ? '/v1/kv' : '/v1/leases', { limit: pageItems, ...query }, signal)
	return { items: kind === 'keys' ? body.keys : body.leases.map(leaseOf), next: body.next ?? '', index }
}

/**
 * list reads all leases or all keys of the scope, up to mostItems.
 * @param {'leases' | 'keys'} kind
 * @param {Record<string, string>} consistency
 * @param {AbortSignal} signal
 * @returns {Promise<{items: Map<string, object>, cutAfter: string, index: number}>} index is that of the first page
 */
async function list(kind, consistency, signal) {
	const items = new Map()
	let index, after = ''
	do {
		const page = await readPage(kind, { prefix: store.scope, after, ...consistency }, signal)
		index ??= page.index
		for (const item of page.items) items.set(item.name ?? item.key, item)
		after = page.next
		if (!store.loaded && !consistency.consistency) replace(kind, new Map(items), '') // something to look at until all are here
	} while (after && items.size < mostItems)
	return { items, cutAfter: after, index }
}

/**
 * load fills the store with leases, keys and refused writes.
 * @param {Record<string, string>} consistency
 * @param {AbortSignal} signal
 */
async function load(consistency, signal) {
	const readable = may('read', store.scope)
	const leases = readable ? await list('leases', consistency, signal) : null
	const keys = readable ? await list('keys', consistency, signal) : null
	const refused = mayLookBack(store.scope) ? await read('/v1/refusals', { prefix: store.scope, limit: mostRefusals, ...consistency }, signal) : null
	signal.throwIfAborted()
	if (readable) {
		replace('leases', leases.items, leases.cutAfter)
		replace('keys', keys.items, keys.cutAfter)
	}
	store.refusals = refused?.body.refusals.reverse() ?? []
	store.refusalGaps = refused?.body.gaps ?? []
	store.index = (leases ?? refused)?.index ?? 0
	store.loaded = true
	store.current = !consistency.consistency
	store.loads++
	changed()
}

/**
 * watch applies events until the stream ends. It returns false if the node refuses the viewer a watch.
 * @param {AbortSignal} signal
 */
async function watch(signal) {
	try {
		for await (const { found, reached } of events({ from: store.index + 1, renewals: true, prefix: store.scope }, signal)) {
			signal.throwIfAborted()
			if (found.some(e => e.kind === 'restored')) break
			const news = store.state !== 'live' || found.some(e => e.kind !== 'renewed') // renewals are seen when it counts down
			store.state = 'live'
			found.forEach(apply)
			store.index = Math.max(store.index, reached)
			if (news) changed()
		}
	} catch (e) {
		if (e.status === 403 || e.status === 429) return false
		if (e.code !== 'compacted') throw e
	}
	return true
}

/**
 * keepLists returns when a watch has ended.
 * @param {number} nodeIndex how far the node has applied the log
 * @param {AbortSignal} signal
 */
async function keepLists(nodeIndex, signal) {
	if (!store.cluster) await lookAtNodes() // to go on with if this one fails
	for (;;) {
		try {
			await load({}, signal)
		} catch (e) {
			if (signal.aborted || !isOutage(e)) throw e
			report(e)
			// A node that has restarted, or lags, may know less than the page.
			if (!store.loaded || nodeIndex > store.index) await load({ consistency: 'stale' }, signal)
			throw e
		}
		if (may('watch', store.scope) && await watch(signal)) return
		store.state = 'polling'
		changed()
		await pause(relistEveryMS, signal)
	}
}

/** @param {{principal: string, read: string[]}} me */
const viewerOf = me => JSON.stringify([me.principal, me.read])

/**
 * identify finds out what the viewer may do, and returns how far the node has applied the log.
 * @param {AbortSignal} signal
 */
async function identify(signal) {
	const { body, node, index } = await whoami(signal)
	if (store.me && viewerOf(store.me) !== viewerOf(body)) forgetViewer('connecting')
	store.me = body
	store.anyAnswers = true
	const scope = scopeFor(store.scope === null ? openName : undefined)
	if (scope !== store.scope) setScope(scope)
	if (!away()) store.home = node
	changed()
	return index
}

/**
 * checkNode returns when the viewer's permissions have changed, and throws when the node doesn't answer.
 * A quiet watch would tell neither for a long time.
 * @param {AbortSignal} signal
 */
async function checkNode(signal) {
	for (;;) {
		await pause(checkEveryMS, signal)
		try {
			const { body } = await whoami(signal)
			if (JSON.stringify(body) !== JSON.stringify(store.me)) return
		} catch (e) {
			if (e.status !== 429) throw e
		}
	}
}

/**
 * follow keeps the store up to date from one node. It returns when everything has to be listed again.
 * @param {AbortSignal} signal
 */
async function follow(signal) {
	const nodeIndex = await identify(signal)
	await Promise.race([keepLists(nodeIndex, signal), checkNode(signal)])
}

// isAnswer tells a node's own refusal from a timeout, a broken connection, or a proxy's error page.
const isAnswer = e => e instanceof Refusal && Boolean(e.code)

/**
 * report says why the store is not kept up to date.
 * @param {Error} e
 */
function report(e) {
	const node = (away() ? awayNode()?.name : store.home) || 'The node'
	if (!away()) store.homeAnswers = isAnswer(e)
	if (isAnswer(e)) {
		store.anyAnswers = true
		outdate('stale', `${node} says: ${e.message}.`)
	} else {
		store.clusterAt = -Infinity
		outdate('lost', node + ' does not answer.')
	}
}

// Other nodes answer only a member's page. Behind a proxy, failover is the proxy's job.
const isOwn = n => [location.host, location.host + ':80', location.host + ':443'].includes(n.http_addr.toLowerCase()) ||
	(location.hostname === 'localhost' && n.http_addr.endsWith(':' + location.port))
const fallbacks = () => (store.members.some(isOwn) ? others().map(origin) : [])

// failOver goes on with another node that is ready. Without one, a node that answers can still serve stale reads.
async function failOver() {
	const probes = ['', ...fallbacks()].filter(node => node !== askedNode()).map(node => [node, probe(node)])
	const firstThatIs = wanted => Promise.any(probes.map(async ([node, found]) => (await found === wanted ? node : Promise.reject()))).catch(() => null)
	let next = await firstThatIs('ready')
	if (store.state === 'lost') next ??= await firstThatIs('not ready')
	store.anyAnswers = next !== null || store.state !== 'lost'
	if (next !== null) askNode(next)
	changed()
}

// A hidden page has no stream: browsers open no more than six connections to one node.
document.addEventListener('visibilitychange', () => {
	if (!document.hidden || store.state === 'signin') return
	outdate('connecting')
	restart()
})
const visible = () => new Promise(done => (document.hidden ? document.addEventListener('visibilitychange', () => done(visible()), { once: true }) : done()))

// run keeps the page up to date for as long as it is open.
export async function run() {
	repeat(lookAtNodes)
	repeat(returnHome)
	repeat(() => checkCut('leases'))
	repeat(() => checkCut('keys'))
	setInterval(forgetEnded, 60_000)
	for (;;) {
		await visible()
		attempt = new AbortController()
		const paced = pause(retryEveryMS)
		const error = await follow(attempt.signal).catch(e => e)
		if (attempt.signal.aborted) continue // by restart
		attempt.abort()
		if (error?.status === 401) {
			forgetViewer('signin', error.message)
			attempt = new AbortController()
			await new Promise(signedIn => attempt.signal.addEventListener('abort', signedIn))
			forgetViewer('connecting')
			continue
		}
		// A watch that breaks says little about its node, so the next attempt asks the same one.
		if (!error || store.state === 'live' && !isAnswer(error) && error.name !== 'TimeoutError') {
			outdate('connecting')
		} else {
			report(error)
			await failOver()
		}
		await paced
	}
}

/** @param {() => Promise<void>} look */
async function repeat(look) {
	for (;;) {
		if (!document.hidden && store.state !== 'signin') await look()
		await pause(checkEveryMS)
	}
}

let clockBehindMS // this machine's clock minus the cluster's, before the countdowns began

/**
 * checkClock returns true, once, if the countdowns have become wrong: the cluster clock has stood still, or this machine's has.
 * @param {number} clockMS
 */
function checkClock(clockMS) {
	const behindMS = performance.now() - clockMS
	const anyHeld = [...store.leases.values()].some(l => l.held) // otherwise the cluster clock need not run
	const wrong = anyHeld && store.current && Math.abs(behindMS - clockBehindMS) > clockSlackMS
	if (!anyHeld || wrong || clockBehindMS === undefined) clockBehindMS = behindMS
	return wrong
}

// lookAtNodes asks for what is in no event: how the nodes are.
async function lookAtNodes() {
	const before = store.cluster
	try {
		const { body } = await read('/v1/cluster').catch(e => (isOutage(e) ? read('/v1/cluster', { consistency: 'stale' }) : Promise.reject(e)))
		store.cluster = body
		if (body.nodes.some(n => n.http_addr)) store.members = body.nodes.filter(n => n.http_addr)
		store.clusterAt = performance.now()
	} catch {
		return // follow finds out what is wrong
	}
	const elected = before && (before.leader !== store.cluster.leader || before.term !== store.cluster.term)
	const drifted = checkClock(store.cluster.clock_ms)
	if (drifted || elected && store.current) restart()
	changed()
}

/**
 * checkCut lists everything anew if a list is cut, but now has room for the rest, or for another page.
 * Events don't tell how many items lie beyond the cut, so it asks the node.
 * @param {'leases' | 'keys'} kind
 */
async function checkCut(kind) {
	const after = store.cutAfter[kind]
	if (!after || store.state !== 'live') return
	const room = Math.max(0, mostItems - store[kind].size)
	const rest = await readPage(kind, { prefix: store.scope, after, limit: Math.min(room + 1, pageItems) }).catch(() => null) // follow reports failures
	if (rest && rest.items.length <= room) restart()
}

// returnHome goes back to the node that this page came from when that is ready.
async function returnHome() {
	if (!away()) return
	const found = await probe('')
	store.homeAnswers = found !== 'silent'
	if (found !== 'ready' || store.state === 'signin') return
	restart()
	askNode('')
}
