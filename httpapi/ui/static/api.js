// Requests to the nodes, and the stream of events.

const tokenKey = 'fencepost-token'
const answerBound = 10_000 // ms for an answer, or for the beginning of a stream
const probeBound = 5000 // ms for an answer that a node gives without asking the others
const tickMS = 500
const silenceBound = 25_000 // ms: a live stream says something every 10 s
const home = new URL('..', location.href).pathname.slice(0, -1) // the sub-path of a proxy, or ''

/**
 * withStorage calls use with the tab's storage, and returns its result. If the browser blocks storage, it returns null.
 * @template T
 * @param {(storage: Storage) => T} use
 * @returns {T | null}
 */
function withStorage(use) {
	try {
		return use(sessionStorage)
	} catch {
		return null
	}
}

let token = withStorage(storage => storage.getItem(tokenKey)) ?? ''
let node = '' // that is asked: the origin of another member, or '' for the one that this page came from
let reads = new AbortController() // ends those that are under way

let clockAheadMS = 0 // of the node, compared with this machine

// clusterNow is the time of day at the nodes, which the times of events are by.
export const clusterNow = () => Date.now() + clockAheadMS

export const askedNode = () => node
export const hasToken = () => token !== ''

// abortReads keeps late answers, from another node or for another viewer, off the page.
export function abortReads() {
	reads.abort()
	reads = new AbortController()
}

export function askNode(origin) {
	node = origin
	abortReads()
}

// setToken keeps the token for this tab only. Without storage, it lasts until the page is reloaded.
export function setToken(t) {
	token = t
	withStorage(storage => (t ? storage.setItem(tokenKey, t) : storage.removeItem(tokenKey)))
}

// A Refusal is a problem that a node has answered with.
export class Refusal extends Error {
	constructor(problem) {
		super(problem.detail || problem.title)
		Object.assign(this, { code: problem.code, status: problem.status })
	}
}

// isOutage says whether a request has failed for want of a node or a leader. A stale read may still work then.
export const isOutage = e => e.name !== 'AbortError' && !(e.status < 500)

// path keeps the browser from resolving a/../b, which is no valid name, to another one.
export const path = name => (/(^|\/)\.\.?(\/|$)/.test(name) ? encodeURIComponent(name) : name.split('/').map(encodeURIComponent).join('/'))

// send aborts the controller stop if the answer is late.
async function send(target, { stop = new AbortController(), bound = answerBound, ...options }, at) {
	// Counting ticks leaves out the time in which the page itself was too busy to take the answer.
	let waitedMS = 0
	const late = setInterval(() => {
		waitedMS += tickMS
		if (waitedMS >= bound) stop.abort(new DOMException('the node does not answer', 'TimeoutError'))
	}, tickMS)
	try {
		const answer = await fetch((at || location.origin + home) + target, {
			...options, signal: stop.signal, credentials: at ? 'include' : 'same-origin', // for client certificates
			headers: { ...options.headers, ...(token && { Authorization: 'Bearer ' + token }) },
		})
		if (answer.ok) return answer
		throw new Refusal(await answer.json().catch(() => ({ title: 'status ' + answer.status, status: answer.status })))
	} finally {
		clearInterval(late)
	}
}

/**
 * beginRead returns a controller that is aborted by the signal, and by abortReads. Abort it after the read, to remove
 * its listeners. AbortSignal.any would do that, but Firefox ESR 115 and Safari before 17.4 lack it.
 * @param {AbortSignal} [signal]
 */
function beginRead(signal) {
	const stop = new AbortController()
	for (const source of [reads.signal, signal].filter(Boolean)) {
		if (source.aborted) stop.abort(source.reason)
		source.addEventListener('abort', () => stop.abort(source.reason), { signal: stop.signal })
	}
	return stop
}

function get(target, query, stop, bound) {
	const search = String(new URLSearchParams(query))
	return send(target + (search && '?' + search), { stop, bound }, node)
}

// read asks for a document, and says at which index it was right.
export async function read(target, query, signal, bound) {
	const stop = beginRead(signal)
	try {
		const answer = await get(target, query, stop, bound)
		const ahead = Date.parse(answer.headers.get('Date')) - Date.now() // NaN for another origin, which hides the header
		if (!Number.isNaN(ahead)) clockAheadMS = Math.abs(ahead) > 2000 ? ahead : 0 // the header has whole seconds
		const body = await answer.json()
		stop.signal.throwIfAborted()
		return { index: Number(answer.headers.get('Fencepost-Index')), node: answer.headers.get('Fencepost-Node'), body }
	} finally {
		stop.abort()
	}
}

export const whoami = signal => read('/v1/whoami', {}, signal, probeBound)

export function readValue(key, query) {
	const stop = beginRead()
	return get('/v1/kv/' + path(key), query, stop).then(answer => answer.arrayBuffer()).finally(() => stop.abort())
}

// readLease returns null for a lease that is not on record.
export const readLease = (name, query) => read('/v1/leases/' + path(name), query).then(({ body }) => body, e => (e.code === 'not_found' ? null : Promise.reject(e)))

// probe says how a node is: 'ready', 'not ready' or 'silent'.
export const probe = at => send('/readyz', { bound: probeBound }, at).then(() => 'ready', e => (e instanceof Refusal && e.code ? 'not ready' : 'silent'))

/**
 * post makes one attempt at a change, at the node that this page came from.
 * @param {string} target
 * @param {object} body
 * @param {string} key the idempotency key
 * @param {AbortController} stop
 */
export async function post(target, body, key, stop) {
	const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key }
	const answer = await send(target, { method: 'POST', body: JSON.stringify(body), headers, stop }, '')
	return answer.json()
}

// events yields what a watch brings, some events at a time, and the index up to which that is all.
export async function* events(query, signal) {
	const stop = beginRead(signal)
	let rest = '', silent
	try {
		const answer = await get('/v1/watch', query, stop)
		const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader()
		for (;;) {
			silent = setTimeout(() => stop.abort(), silenceBound)
			const { value, done } = await reader.read()
			clearTimeout(silent)
			if (done) return
			const lines = (rest + value).split('\n')
			rest = lines.pop()
			const found = []
			let reached = 0
			for (const line of lines) {
				if (line.startsWith('data: ')) found.push(JSON.parse(line.slice(6)))
				if (line.startsWith('id: ')) reached = Number(line.slice(4))
			}
			const last = found.at(-1)
			if (last?.code === 'compacted') throw new Refusal(last)
			yield { found, reached }
		}
	} finally {
		clearTimeout(silent)
		stop.abort()
	}
}
