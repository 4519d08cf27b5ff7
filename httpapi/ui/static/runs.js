// The last runs of the once-jobs under a lease, from their records in the keys NAME/once and NAME/once/JOB.

import { html } from './preact/htm-preact.js'
import { read } from './api.js'
import { Facts, Time, link } from './parts.js'
import { may, store } from './store.js'

const mostKeys = 100 // that are read for one prefix
const recordKey = /^(.+)\/once(?:\/([A-Za-z0-9][\w.-]{0,63}))?$/s
const states = new Map([['done', ['good', 'succeeded']], ['started', ['', 'started, at most once']], ['trying', ['bad', 'unfinished']]])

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
 * runsIn returns the runs in a value, oldest first, or none if it is no record.
 * @param {BufferSource} value
 * @returns {object[]}
 */
export function runsIn(value) {
	try {
		const { runs } = JSON.parse(new TextDecoder().decode(value))
		const valid = r => states.has(r.state) && Date.parse(r.started) && Number.isInteger(r.token) && [r.started, r.holder, r.value ?? r.period].every(s => typeof s === 'string')
		return runs.every(valid) ? runs : []
	} catch {
		return []
	}
}

/**
 * readJobs reads the records that the viewer may see.
 * @param {string} lease
 * @returns {Promise<{jobs: object[], more: boolean}>}
 */
export async function readJobs(lease) {
	const base = lease + '/once'
	const prefixes = may('read', base) ? [base] : (store.me?.read ?? []).filter(p => p.startsWith(base + '/')).sort()
	const jobs = new Map()
	let more = false
	for (const prefix of prefixes) {
		const { body } = await read('/v1/kv?' + new URLSearchParams({ prefix, values: true, limit: mostKeys, consistency: 'stale' }))
		more ||= Boolean(body.next)
		for (const key of body.keys) {
			const job = jobOf(key)
			const runs = job?.lease === lease ? runsIn(Uint8Array.from(atob(key.value_base64), c => c.charCodeAt(0))) : []
			if (runs.length > 0) jobs.set(key.key, { key: key.key, name: job.name || lease, runs })
		}
	}
	return { jobs: [...jobs.values()], more }
}

/** @param {{jobs?: object[], more?: boolean, holders: {token: number}[]}} props */
export function LastRuns({ jobs = [], more, holders }) {
	if (jobs.length === 0) return null
	return html`
		<h2>Last runs</h2>
		${jobs.map(job => html`<${Job} key=${job.key} job=${job} holders=${holders} />`)}
		${more && html`<p class="muted">There may be more jobs than are shown.</p>`}`
}

/** @param {{job: object, holders: {token: number}[]}} props */
function Job({ job, holders }) {
	const last = job.runs.at(-1)
	const success = job.runs.findLast(r => r.state === 'done')
	const running = last.state !== 'done' && holders.some(h => h.token === last.token)
	const [look, state] = running ? ['', 'running'] : states.get(last.state)
	return html`
		<div class="run"><${Facts} of=${[
			[html`<a href=${link('keys', job.key)}>${job.name}</a>`, html`<span class=${'state ' + look}>${state}</span>`],
			['Started', html`<${Time} at=${last.started} />`],
			['For', last.value ?? html`the period from <${Time} at=${last.period} />`],
			['By', html`<bdi>${last.holder}</bdi>, token ${last.token}`],
			['Last success', last.state === 'trying' ? (success ? html`<${Time} at=${success.started} />` : 'none on record') : null],
		]} /></div>`
}
