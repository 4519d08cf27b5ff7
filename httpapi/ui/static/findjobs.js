// Finds all once-per jobs that the viewer may read. The store's keys won't do: they are of one prefix, and may be cut short.

import { read, readValue } from './api.js'
import { judge, mayBeRunning } from './judge.js'
import { jobOf, readHolders } from './runs.js'
import { may, store } from './store.js'

const mostJobs = 20_000
const pageKeys = 1000
const readers = 4 // records that are read at once: a browser has six connections to a node
const ratePauseMS = 200 // after a node has refused a read for the viewer's rate

/** @typedef {import('./judge.js').Verdict & {key: string, version: number, lease: string, name: string}} Job */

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
 * readJob returns null if the key is gone, and only its name if it is no record.
 *
 * A run may succeed and release its lease between two reads. So it has failed only if
 * its record is still of the same run after the lease was seen without its token.
 * @param {{key: string, lease: string, version: number}} key
 * @param {Record<string, string>} consistency
 * @param {AbortSignal} signal
 * @returns {Promise<Job | {key: string} | null>}
 */
async function readJob(key, consistency, signal) {
	const names = jobOf(key)
	const readRecord = () => ask(() => readValue(key.key, consistency), signal)
	const judged = (value, holders) => {
		if (!value) return null
		const verdict = judge(value, holders)
		return verdict ? { ...verdict, ...names, key: key.key, version: key.version } : { key: key.key }
	}
	const value = await readRecord()
	const first = judged(value, null)
	if (!first?.state || !mayBeRunning(first) || !may('read', names.lease)) return first
	const holders = await ask(() => readHolders(names.lease, consistency), signal)
	const job = judged(value, holders)
	if (job.state === 'running') return job
	const again = await readRecord()
	return judged(again, judged(again, null)?.last?.token === first.last.token ? holders : null)
}

/**
 * findJobs returns the jobs, the keys that are named like a record but hold none, and whether there are more than the page takes.
 * @param {Job[]} earlier what the last search has found, which is not read again unless it may have changed
 * @param {Record<string, string>} consistency
 * @param {AbortSignal} signal
 * @returns {Promise<{jobs: Job[], leftOut: string[], more: boolean}>}
 */
export async function findJobs(earlier, consistency, signal) {
	const known = new Map(earlier.filter(job => job.state !== 'running').map(job => [job.key, job]))
	const readable = [...new Set(store.me.read)]
	const jobs = [], leftOut = []
	for (const prefix of readable.filter(p => !readable.some(other => other !== p && p.startsWith(other)))) {
		let after = ''
		do {
			const { body } = await ask(() => read('/v1/kv', { prefix, after, limit: pageKeys, ...consistency }), signal)
			const records = body.keys.filter(jobOf)
			while (records.length > 0) {
				const reads = records.splice(0, readers).map(key => (known.get(key.key)?.version === key.version ? known.get(key.key) : readJob(key, consistency, signal)))
				for (const found of await Promise.all(reads)) {
					if (found?.state) jobs.push(found)
					else if (found) leftOut.push(found.key)
				}
				if (jobs.length > mostJobs) return { jobs, leftOut, more: true }
			}
			after = body.next
		} while (after)
	}
	return { jobs, leftOut, more: false }
}
