// The list of once-per jobs, and one of them.

import { html, useState } from './preact/htm-preact.js'
import { clusterNow } from './api.js'
import { findJobs } from './findjobs.js'
import { useRead } from './known.js'
import { Caveat, Detail, Facts, NoMatch, Rows, Search, Time, link, span } from './parts.js'
import { Late, LeftOut, Run, State, duration, isLate } from './runs.js'
import { may, store } from './store.js'

const order = ['failed', 'running or failed', 'late', 'running', 'started', 'succeeded']

/** @typedef {import('./findjobs.js').Job} Job */

/** @param {Job} job */
const titleOf = job => (job.name ? `${job.lease} (${job.name})` : job.lease)

/** @param {Job} job */
const rankOf = job => order.indexOf(isLate(job) && !job.state.includes('failed') ? 'late' : job.state)

/** @typedef {import('./known.js').Answer<{jobs: Job[], leftOut: string[], more: boolean}>} Found */

/** @returns {Found} */
function useJobs() {
	return useRead({ subject: 'jobs', allowed: store.me?.read.length > 0 }, async (consistency, signal, earlier) => {
		const found = await findJobs(earlier?.jobs ?? [], consistency, signal)
		found.jobs.sort((a, b) => rankOf(a) - rankOf(b) || (titleOf(a) < titleOf(b) ? -1 : 1))
		return found
	})
}

/** @param {{name?: string}} props the key of the job that is open */
export function Jobs({ name }) {
	const [typed, setTyped] = useState('')
	const text = typed.trim()
	const found = useJobs()
	const wanted = text.toLowerCase()
	const shown = (found.value?.jobs ?? []).filter(job => [titleOf(job), job.last.holder].some(s => s.toLowerCase().includes(wanted)))
	const head = [['Job'], ['State'], ['Holder', 'wide'], ['Last start', 'wide'], ['Last success', 'wide'], ['Duration', 'wide'], ['Result', 'wide']]
	return html`
		<section class="list jobs" aria-label="Jobs">
			<div class="tools">
				<h1 tabindex="-1">Jobs</h1>
				<${Search} label="Find a job or holder" value=${typed} onInput=${setTyped} />
			</div>
			${found.value?.more && html`<p class="failed" role="alert">This list is cut short: there are more jobs than this page takes.</p>`}
			<${LeftOut} keys=${found.value?.leftOut ?? []} />
			${shown.length > 0 && html`<p class="note">Ages count from a run's start, and include any wait for the lease.${shown.some(isLate) && ' A job is late once a whole period has passed without a success.'}</p>`}
			<${Rows} key=${text} label="Jobs" knowledge=${found} items=${shown} more=${found.value?.more} head=${head} row=${job => html`<${Row} key=${job.key} job=${job} open=${job.key === name} />`}>
				${text ? html`<${NoMatch} what="listed job" text=${text} fields="name or last holder" />` : html`<p>No job was found.</p>`}
				<p class="muted">A job is listed once it has started with <code>fencepost lock --once-per</code></p>
			<//>
		</section>
		${name !== undefined && html`<${JobDetail} key=${name} record=${name} found=${found} />`}`
}

/** @param {{job: Job, open: boolean}} props */
function Row({ job, open }) {
	const start = () => html`<${When} at=${job.last.started} />`
	const success = () => (job.last.state === 'started' ? 'unknown (at most once)' : html`<${When} at=${job.counted} />`)
	const took = duration(job)
	return html`
		<tr aria-current=${open ? 'true' : null}>
			<td class="name">
				<a class="row" href=${link('jobs', job.key)}>${titleOf(job)}</a>
				${(job.result || took) && html`<span class="narrow result">${[job.result, took].filter(Boolean).join(' · ')}</span>`}
				<span class="narrow"><bdi>${job.last.holder}</bdi></span>
				<span class="narrow">Start: ${start()}</span>
				${job.state !== 'succeeded' && html`<span class="narrow">Success: ${success()}</span>`}
			</td>
			<td><${State} job=${job} /><${Late} job=${job} /></td>
			<td class="wide"><bdi>${job.last.holder}</bdi></td>
			<td class="wide">${start()}</td>
			<td class="wide">${success()}</td>
			<td class="wide age">${took}</td>
			<td class="wide">${job.result}</td>
		</tr>`
}

/** @param {{record: string, found: Found}} props */
function JobDetail({ record, found }) {
	const job = found.value?.jobs.find(j => j.key === record)
	const knowledge = store.me && !may('read', record) ? { state: 'forbidden' } : found
	return html`
		<${Detail} view="jobs" kind="Job" name=${record} title=${job && titleOf(job)}>
			<${Caveat} of=${knowledge} what="this job" />
			${!job && knowledge.state === 'known' && html`<p class="muted">This job is not in the list.</p>`}
			<${LeftOut} keys=${found.value?.leftOut.filter(key => key === record) ?? []} />
			${job && html`
				<${Run} title="Last run" job=${job} />
				<${Facts} of=${[
					['Lease', html`<a href=${link('leases', job.lease)}>${job.lease}</a>`],
					['Record', html`<a href=${link('keys', job.key)}>${job.key}</a>`],
				]} />
				<${Advice} job=${job} />`}
		<//>`
}

/** @param {{job: Job}} props */
function Advice({ job }) {
	if (job.damaged) return html`<p>No machine runs this job until you repair or delete its record.</p>`
	if (job.state !== 'failed' || !job.last.period) return null
	return html`
		<h2>Run it again by hand</h2>
		<p class="advice">While the failed period still lasts, repeat the job's usual command. A run with <code>--once-for</code> doesn't count for that period, so the next start would repeat the work.</p>
		<p class="advice">Once the period is over, the usual command counts for the next one, whose run is then skipped. So replace <code>--once-per</code> and <code>--once-zone</code> with this, and keep the other flags:</p>
		<pre>--once-for ${job.last.period.replace(/\.\d+/, '')}</pre>`
}

/** @param {{at?: string}} props */
function When({ at }) {
	if (!at) return 'never'
	const ms = clusterNow() - Date.parse(at)
	return html`<${Time} at=${at} /> <span class="muted age">(${ms < -1000 ? span(-ms) + ' in the future' : span(ms) + ' ago'})</span>`
}
