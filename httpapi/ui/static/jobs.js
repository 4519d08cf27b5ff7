// The list of once-per jobs.

import { html, useEffect, useState } from './preact/htm-preact.js'
import { clusterNow } from './api.js'
import { findJobs } from './findjobs.js'
import { Rows, Search, Time, link, span, whyEmpty } from './parts.js'
import { restart, store } from './store.js'

const leastPauseMS = 3000 // between two searches
const pauseFactor = 5 // a search lists all keys, so a long one is followed by a pause so many times as long
const order = ['failed', 'running or failed', 'running', 'started', 'succeeded']
const looks = { failed: 'bad', 'running or failed': 'bad', succeeded: 'good' }

/** @typedef {import('./findjobs.js').Job} Job */

/** @param {Job} job */
const titleOf = job => (job.name ? `${job.lease} (${job.name})` : job.lease)

/**
 * useJobs searches again and again while the page is visible.
 * @returns {{jobs: Job[], problem: string} | null}
 */
function useJobs() {
	const [found, setFound] = useState(null)
	useEffect(() => {
		if (!store.me || document.hidden) return
		const stop = new AbortController()
		const search = async earlier => {
			const began = performance.now()
			const jobs = []
			let problem = ''
			try {
				for await (const job of findJobs(earlier, stop.signal)) jobs.push(job)
			} catch (e) {
				problem = e.message
			}
			if (stop.signal.aborted) return
			jobs.sort((a, b) => order.indexOf(a.state) - order.indexOf(b.state) || (titleOf(a) < titleOf(b) ? -1 : 1))
			setFound({ jobs, problem })
			setTimeout(search, Math.max(leastPauseMS, pauseFactor * (performance.now() - began)), jobs)
		}
		search([])
		return () => stop.abort()
	}, [JSON.stringify(store.me?.read), document.hidden])
	return found
}

export function Jobs() {
	const [text, setText] = useState('')
	const found = useJobs()
	const wanted = text.toLowerCase()
	const shown = (found?.jobs ?? []).filter(job => [titleOf(job), job.last.holder].some(s => s.toLowerCase().includes(wanted)))
	const head = [['Job'], ['State'], ['Holder', 'wide'], ['Last start', 'wide'], ['Last success', 'wide']]
	return html`
		<section class="list jobs" aria-label="Jobs">
			<div class="tools">
				<h1>Jobs</h1>
				<${Search} label="Find a job or holder" value=${text} onInput=${setText} />
			</div>
			${found?.problem && html`<p class="failed" role="alert">This list is cut short: ${found.problem}</p>`}
			${shown.length > 0 && html`<p class="note">Ages count from a run's start, and include any wait for the lease.</p>`}
			<${Rows} key=${text} label="Jobs" items=${shown} head=${head} row=${job => html`<${Row} key=${job.key} job=${job} />`}>
				<p>${whyEmpty() || (found ? 'No job was found.' : 'Loading…')}</p>
				${found && html`<p class="muted">A job is listed once it has started with <code>fencepost lock --once-per</code></p>`}
			<//>
		</section>`
}

/**
 * follow has the store load a job's lease, if that is under another of the viewer's prefixes.
 * @param {Job} job
 */
function follow(job) {
	const scope = store.me.read.toSorted().find(prefix => job.key.startsWith(prefix))
	if (!scope || scope === store.scope) return
	store.scope = scope
	restart()
}

/** @param {{job: Job}} props */
function Row({ job }) {
	const start = () => html`<${When} at=${job.last.started} />`
	const success = () => (job.last.state === 'started' ? 'unknown (at most once)' : html`<${When} at=${job.success} />`)
	return html`
		<tr>
			<td class="name">
				<a class="row" href=${link('leases', job.lease)} onClick=${() => follow(job)}>${titleOf(job)}</a>
				<span class="narrow"><bdi>${job.last.holder}</bdi></span>
				<span class="narrow">Start: ${start()}</span>
				${job.state !== 'succeeded' && html`<span class="narrow">Success: ${success()}</span>`}
			</td>
			<td><span class=${'state ' + (looks[job.state] ?? '')}>${job.state}</span></td>
			<td class="wide"><bdi>${job.last.holder}</bdi></td>
			<td class="wide">${start()}</td>
			<td class="wide">${success()}</td>
		</tr>`
}

/** @param {{at?: string}} props */
function When({ at }) {
	if (!at) return 'never'
	const ms = clusterNow() - Date.parse(at)
	return html`<${Time} at=${at} /> <span class="muted age">(${ms < -1000 ? span(-ms) + ' in the future' : span(ms) + ' ago'})</span>`
}
