// The last runs of the once-jobs under a lease, from their records in the keys NAME/once and NAME/once/JOB.

import { html } from './preact/htm-preact.js'
import { clusterNow, read, readLease } from './api.js'
import { durationMS, judge, lateMS } from './judge.js'
import { Caveat, Facts, Time, count, elapsed, link, span } from './parts.js'
import { may, store } from './store.js'

const mostKeys = 100 // that are read for one prefix
const mostLeftOut = 10 // keys that a warning names
const recordKey = /^(.+)\/once(?:\/([A-Za-z0-9][\w.-]{0,63}))?$/s

/**
 * jobOf returns whose record a key is, judged by its name and owner.
 * @param {{key: string, lease: string}} key
 * @returns {{lease: string, name: string} | null}
 */
export function jobOf(key) {
	const [, lease, name = ''] = key.key.match(recordKey) ?? []
	return lease && (key.lease || lease) === lease ? { lease, name } : null
}

/**
 * readJobs reads the records that the viewer may see.
 *
 * It reads the lease first, and returns its holders. Else a run that has just succeeded would look
 * failed, from when the page hears of its release until it has read the record again.
 * @param {string} lease
 * @param {Record<string, string>} consistency
 * @returns {Promise<{records: {key: string, name: string, value: Uint8Array}[], leftOut: string[], heldBefore: {token: number}[], more: boolean}>}
 */
export async function readJobs(lease, consistency) {
	const base = lease + '/once'
	const prefixes = may('read', base) ? [base] : (store.me?.read ?? []).filter(p => p.startsWith(base + '/')).sort()
	const heldBefore = may('read', lease) ? await readHolders(lease, consistency) : []
	const records = new Map(), leftOut = new Set()
	let more = false
	for (const prefix of prefixes) {
		const { body } = await read('/v1/kv', { prefix, values: true, limit: mostKeys, ...consistency })
		more ||= Boolean(body.next)
		for (const key of body.keys) {
			const job = jobOf(key)
			if (job?.lease !== lease) continue
			const value = Uint8Array.from(atob(key.value_base64), c => c.charCodeAt(0))
			if (judge(value, null)) records.set(key.key, { key: key.key, name: job.name || lease, value })
			else leftOut.add(key.key)
		}
	}
	return { records: [...records.values()], leftOut: [...leftOut], heldBefore, more }
}

/**
 * readHolders returns none for a lease that the cluster has forgotten.
 * @param {string} lease
 * @param {Record<string, string>} consistency
 * @returns {Promise<{token: number}[]>}
 */
export const readHolders = async (lease, consistency) => (await readLease(lease, consistency))?.holders ?? []

/** @param {{lease: string, runs: import('./known.js').Answer<Awaited<ReturnType<typeof readJobs>>>, holders: {token: number}[]}} props */
export function LastRuns({ lease, runs, holders }) {
	const { records = [], leftOut = [], heldBefore, more } = runs.value ?? {}
	if (records.length + leftOut.length === 0) return null
	const known = may('read', lease) ? [...heldBefore, ...holders] : null
	return html`
		<h2>Last runs</h2>
		<${Caveat} of=${runs} what="its runs" />
		<${LeftOut} keys=${leftOut} />
		${records.map(r => html`<${Run} key=${r.key} title=${html`<a href=${link('keys', r.key)}>${r.name}</a>`} job=${judge(r.value, known)} />`)}
		${more && html`<p class="muted">There may be more jobs than are shown.</p>`}`
}

/**
 * LeftOut warns of keys that are named like a job's record, but hold something else.
 * @param {{keys: string[]}} props
 */
export function LeftOut({ keys }) {
	if (keys.length === 0) return null
	return html`
		<div class="left-out" role="alert">
			${keys.slice(0, mostLeftOut).map(key => html`<p key=${key}><a href=${link('keys', key)}><bdi>${key}</bdi></a> is left out: it is a damaged record, or none.</p>`)}
			${keys.length > mostLeftOut && html`<p>…and ${count(keys.length - mostLeftOut)} more.</p>`}
			<p><strong>No machine runs a job whose record is damaged,</strong> until you repair or delete the record.</p>
		</div>`
}

/** @typedef {import('./judge.js').Verdict} Verdict */

/**
 * hasFailed also covers a run that was made at most once, whose state doesn't tell.
 * @param {Verdict} job
 */
const hasFailed = ({ state, details }) => state.includes('failed') || (state === 'started' && Boolean(details.exit_code || details.signal || details.not_started))

/** @param {Verdict} job */
export const isLate = job => lateMS(job, clusterNow()) !== null

/** @param {Verdict} job */
function lookOf(job) {
	if (hasFailed(job)) return 'bad'
	if (isLate(job)) return 'warn'
	return job.state === 'succeeded' ? 'good' : ''
}

/** @param {{job: Verdict}} props */
export const State = ({ job }) => html`<span class=${'state ' + lookOf(job)}>${job.state}</span>`

/** @param {{job: Verdict}} props */
export function Late({ job }) {
	const ms = lateMS(job, clusterNow())
	return ms !== null && html` <span class="pill warn late">late by ${span(ms - ms % 1000)}</span>`
}

/**
 * duration words how long the last run's command has taken, or has been running; '' if that is unknown.
 * @param {Verdict} job
 */
export function duration(job) {
	const ms = durationMS(job, clusterNow())
	if (ms === null) return ''
	return elapsed(Math.floor(ms)) + (job.state === 'running' ? ' so far' : '')
}

/**
 * Run shows the last run of a job.
 * @param {{title: unknown, job: Verdict}} props
 */
export function Run({ title, job }) {
	const { last, details } = job
	const time = at => at && html`<${Time} at=${at} />`
	return html`
		<div class="run"><${Facts} of=${[
			[title, html`<${State} job=${job} />${job.state === 'started' && ', at most once'}<${Late} job=${job} />`],
			['Result', job.result],
			['Duration', duration(job)],
			['Started', time(last.started)],
			['Command began', time(details.began)],
			['Command ended', time(details.ended)],
			['For', last.value || (last.period && html`the period from ${time(last.period)}`)],
			['By', html`<bdi>${last.holder}</bdi>, token ${last.token}`],
			['Last success', last.state === 'trying' ? time(job.counted) ?? 'none on record' : null],
			['Late since', isLate(job) ? time(job.lateAt) : null],
		]} /></div>`
}
