// Finds all once-per jobs that the viewer may read. The store's keys won't do: they are of one prefix, and may be cut short.

import { path, read, readValue } from './api.js'
import { jobOf, runsIn } from './runs.js'
import { may, store } from './store.js'

const mostJobs = 20_000
const pageKeys = 1000
const readers = 4 // records that are read at once: a browser has six connections to a node
const ratePauseMS = 200 // after a node has refused a read for the viewer's rate
const states = { done: 'succeeded', started: 'started', trying: 'running or failed' }

/** @typedef {{key: string, version: number, lease: string, name: string, state: string, last: object, success?: string}} Job */

/**
 * ask makes a read, at a rate that the node allows. The result is null if there is no such thing.
 * @template T
 * @param {() => Promise<T>} request
 * @param {AbortSignal} signal
 * @returns {Promise<T | null>}
 */
async function ask(request, signal) {
	for (;;) {
		signal.throwIfAborted()
		try {
			return await request()
		} catch (e) {
			if (e.code === 'not_found') return null
			if (e.status !== 429) throw e
			await new Promise(again => setTimeout(again, ratePauseMS))
		}
	}
}

/**
 * readRecord returns null if the key is gone or is no record.
 * @param {{key: string, lease: string, version: number}} key
 * @param {AbortSignal} signal
 * @returns {Promise<Job | null>}
 */
async function readRecord(key, signal) {
	const value = await ask(() => readValue(key.key), signal)
	const runs = value ? runsIn(value) : []
	const last = runs.at(-1)
	if (!last) return null
	return { ...jobOf(key), key: key.key, version: key.version, state: states[last.state], last, success: runs.findLast(r => r.state !== 'trying')?.started }
}

/**
 * readJob is readRecord, and asks the lease whether an unfinished run goes on.
 * @type {typeof readRecord}
 */
async function readJob(key, signal) {
	const job = await readRecord(key, signal)
	if (!job || job.state === 'succeeded' || !may('read', job.lease)) return job
	const lease = await ask(() => read('/v1/leases/' + path(job.lease)), signal)
	if (lease?.body.holders.some(h => h.token === job.last.token)) return { ...job, state: 'running' }
	const again = await readRecord(key, signal) // it may have succeeded between the two reads
	return again?.last.state === 'trying' && again.last.token === job.last.token ? { ...again, state: 'failed' } : again
}

/**
 * findJobs yields the jobs. It throws if the list is cut short.
 * @param {Job[]} earlier what the last search has found, which is not read again unless it may have changed
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Job>}
 */
export async function* findJobs(earlier, signal) {
	const known = new Map(earlier.filter(job => job.state !== 'running').map(job => [job.key, job]))
	const readable = [...new Set(store.me.read)]
	let count = 0
	for (const prefix of readable.filter(p => !readable.some(other => other !== p && p.startsWith(other)))) {
		let after = ''
		do {
			const { body } = await ask(() => read('/v1/kv?' + new URLSearchParams({ prefix, after, limit: pageKeys })), signal)
			const records = body.keys.filter(jobOf)
			while (records.length > 0) {
				const reads = records.splice(0, readers).map(key => (known.get(key.key)?.version === key.version ? known.get(key.key) : readJob(key, signal)))
				const jobs = (await Promise.all(reads)).filter(Boolean)
				count += jobs.length
				if (count > mostJobs) throw new Error('there are more jobs than this page takes')
				yield* jobs
			}
			after = body.next
		} while (after)
	}
}
