// One lease: who has it, who waits, and who had it before.

import { html, useEffect, useRef, useState } from './preact/htm-preact.js'
import { Refusal, change, clusterNow, path, read } from './api.js'
import { Action, Detail, Facts, Gaps, Left, Time, count, elapsed, keyOf, link, plural, refusalID, span, whyRefused } from './parts.js'
import { LastRuns, readJobs } from './runs.js'
import { away, may, mayLookBack, store } from './store.js'

const bandTenures = 12 // that the band shows
const shownItems = 100 // holders, and refused writes
const newsEveryMS = 1000 // a busy lease is not asked about more often

// useAnswer asks for something about a lease until there is an answer, and again when there is news of the lease.
// It also asks again when the value of news changes.
function useAnswer(name, ask, news) {
	const [answer, setAnswer] = useState(null)
	const l = store.leases.get(name)
	const index = [l?.index, l?.last_token, l?.held, store.refusals[0]?.index, news].join()
	const last = useRef({ at: -Infinity })
	if (index !== last.current.index && performance.now() - last.current.at > newsEveryMS) last.current = { index, at: performance.now() }
	useEffect(() => {
		let left = false
		const go = () => left || ask().then(a => left || setAnswer(a), e => e instanceof Refusal && e.status < 500 || setTimeout(go, newsEveryMS))
		go()
		return () => { left = true }
	}, [name, last.current.index, store.state])
	return answer
}

// useHistory is the times that somebody held a lease, the newest first, its refused writes, and what may be missing.
export function useHistory(name) {
	const h = useAnswer(name, async () => (name && mayLookBack(name) ? (await read(`/v1/history/${path(name)}?limit=${shownItems}&consistency=stale`)).body : null))
	if (!h || h.name !== name) return { tenures: [], refusals: [], gaps: [], loaded: false }
	const tenures = h.holders.map(t => ({ token: t.token, index: t.token, holder: t.holder, since: t.granted, until: t.ended, endedIndex: t.ended_index, how: endings[t.state] })).reverse()
	return { tenures, refusals: h.refusals, gaps: h.gaps, loaded: true }
}

const endings = { released: 'released', forced: 'released by force', expired: 'expired', restored: 'ended by a restore', unknown: 'ended at an unknown time' }

const forgotten = { held: false, holders: [], queue_length: 0, graceUntil: 0 } // a lease that is not on record any more

export function Lease({ name }) {
	const l = store.leases.get(name) ?? forgotten
	const history = useHistory(name)
	const waiters = useAnswer(name, async () => (await read('/v1/leases/' + path(name) + '?consistency=stale')).body.waiters) ?? []
	const records = [...store.keys.values()].filter(k => k.key.startsWith(name + '/once'))
	const runs = useAnswer(name, () => readJobs(name), records.map(k => k.version))
	return html`
		<${Detail} view="leases" kind="Lease" name=${name}>
			${l.holders.map(h => html`<${Holder} key=${h.token} l=${l} h=${h} since=${history.tenures.find(t => t.token === h.token)?.since} />`)}
			${!l.held && may('read', name) && html`<${Free} l=${l} />`}
			<${LastRuns} lease=${name} ...${runs} holders=${l.holders} />
			<h2>Waiting ${l.queue_length > 0 && html`<span class="pill">${count(l.queue_length)}</span>`}</h2>
			${l.queue_length === 0 ? html`<p class="muted">${may('read', name) ? 'Nobody waits.' : 'You may not see who waits.'}</p>` : html`<ol class="queue">${waiters.map(w => html`<${Waiter} key=${w.ticket} name=${name} w=${w} />`)}</ol>`}
			${waiters.length > 0 && l.queue_length > waiters.length && html`<p class="muted">…and ${count(l.queue_length - waiters.length)} more.</p>`}
			<h2>History</h2>
			${mayLookBack(name) ? html`<${History} ...${history} />` : html`<p class="muted">You may not read this lease, so its history isn't shown.</p>`}
		<//>`
}

function Free({ l }) {
	const left = l.graceUntil - performance.now()
	if (left <= 0) return html`<p class="free">Nobody holds it.</p>`
	if (!l.blocked) return html`<p class="free">Nobody gets it for another ${span(left)}: its last holder may still be at work.</p>`
	return html`<p class="free">Blocked for another ${span(left)} by a lease from before a restore or recovery. Once its holder has stopped, an admin can end the wait with <code>fencepost unblock</code>.</p>`
}

// whyNot says why somebody can't change a lease; '': they can.
function whyNot(name) {
	if (away()) return store.home + ' does not answer. Open the page of another node to change something.'
	return may('acquire', name) || store.me.admin ? '' : `Only those who may acquire ${name} can do that.`
}

function Holder({ l, h, since }) {
	const why = whyNot(l.name)
	return html`
		<div class="holder">
			<div class="who"><bdi><strong>${h.holder}</strong></bdi><${Left} until=${h.until} of=${h.ttl_ms} /></div>
			<${Facts} of=${[
				['Token', h.token], ['Since', since && html`<${Time} at=${since} />`], ['Renewed', h.renewals > 0 && plural(h.renewals, 'time')], ['Slots', l.slots > 1 && `${h.take} of ${l.slots}`],
				...Object.entries(h.metadata),
			].map(([name, value]) => [name, value || null])} />
			<${Action} label="Release" title=${html`Release <bdi>${l.name}</bdi>?`} why=${why} act=${() => change('/v1/leases/' + path(l.name) + '/release', { token: h.token })}>
				<p><strong>${h.holder}</strong> loses the lease at once, but may be at work until it notices. The cluster's keys refuse its token ${h.token} from now on.</p>
				<p><strong>A database or other storage refuses it only after it has seen a newer token.</strong> To stop those writes now, run this after the release, with the job's own fence flag and database settings:</p>
				<pre>fencepost lock LEASE --fence-login --wait 0s -- true</pre>
				${l.queue_length > 0 && html`<p>The next in the queue gets it.</p>`}
			<//>
			${why && html`<p class="muted">${why}</p>`}
		</div>`
}

function Waiter({ name, w }) {
	return html`
		<li>
			<span>${w.holder}</span>
			<${Action} label="Cancel" title=${html`Stop <bdi>${w.holder}</bdi> from waiting?`} why=${whyNot(name)} act=${() => change('/v1/leases/' + path(name) + '/cancel', { ticket: w.ticket })}>
				<p>It is told that <strong>${name}</strong> is held, as if its time were up. Nothing happens if it has got the lease in the meantime.</p>
			<//>
		</li>`
}

function History({ tenures, refusals, gaps, loaded }) {
	const items = [...tenures, ...refusals].sort((a, b) => b.index - a.index)
	return html`
		<${Band} tenures=${tenures.filter(t => t.since && (!t.how || t.until)).slice(0, bandTenures).reverse()} refusals=${refusals} />
		<ol class="history">
			${items.map(i => (i.kind === 'refused' ? html`
				<li class="refused" key=${refusalID(i)}>
					<p><strong>${wasLate(i, tenures.find(t => t.token === i.token)) ? 'Late write refused' : 'Write refused'}</strong> <${Time} at=${i.time} /></p>
					<p class="muted"><${Late} r=${i} t=${tenures.find(t => t.token === i.token)} /></p>
				</li>` : html`
				<li class=${i.how ? '' : 'now'} key=${i.token}>
					<p><span class="token">${i.token}</span> <strong>${i.holder}</strong></p>
					<p class="muted">${i.since ? html`<${Time} at=${i.since} />` : 'earlier'} – ${i.how ? html`<${Time} at=${i.until} />${i.until && ', '}${i.how}` : 'now'}${i.since && i.until && ' after ' + elapsed(new Date(i.until) - new Date(i.since))}</p>
				</li>`))}
		</ol>
		<p class="muted">${!loaded ? 'Loading…' : items.length === 0 && 'Nothing is known of a lease with this name.'}</p>
		<${Gaps} of=${gaps} />`
}

// cameAfter says that a write was refused because the tenure t of its token had ended.
const cameAfter = (r, t) => t?.endedIndex <= r.index && r.reason !== 'wrong_lease'

// wasLate says that a write was refused because its lease had ended. A present holder's can be refused, too.
const wasLate = (r, t) => cameAfter(r, t) || r.reason === 'not_held' || Boolean(r.holder) && ['newer_issued', 'not_on_record'].includes(r.reason)

// Late says who wrote too late, and by how much. If the write was not late, or that is not known any more, it says what the event does.
export function Late({ r, t }) {
	const key = html`<a href=${link('refusals', refusalID(r))}>${keyOf(r)}</a>`
	if (!cameAfter(r, t) || !t.until) return html`${r.holder ?? 'Somebody'} wanted to write ${key} with token ${r.token}: ${whyRefused(r)}`
	return html`${t.holder} wanted to write ${key} with token ${t.token}, ${elapsed(new Date(r.time) - new Date(t.until))} after its lease had ${t.how === 'expired' ? 'expired' : 'been ' + t.how}`
}

// rowsOf gives each stretch of time the first row that is free when it begins: holders of a shared lease overlap.
function rowsOf(stretches) {
	const freeFrom = []
	return stretches.map(({ begin, end }) => {
		const free = freeFrom.findIndex(at => at <= begin)
		const row = free < 0 ? freeFrom.length : free
		freeFrom[row] = end
		return row
	})
}

// Band draws the history to scale: a stretch for each holder, and a mark for each refused write.
// It ends now if the lease is held, and else with the last of those.
function Band({ tenures, refusals }) {
	if (tenures.length < 2) return null
	const stretches = tenures.map(t => ({ begin: Date.parse(t.since), end: t.how ? Date.parse(t.until) : Infinity }))
	const open = tenures.some(t => !t.how)
	const times = [...stretches.flatMap(s => [s.begin, s.end]), ...refusals.map(r => Date.parse(r.time))].filter(Number.isFinite)
	const start = Math.min(...stretches.map(s => s.begin))
	const end = Math.max(...times, open ? clusterNow() : 0)
	if (!(end > start)) return null
	const at = t => 100 * (Math.min(t, end) - start) / (end - start)
	const rows = rowsOf(stretches)
	const rowHeight = 100 / (Math.max(...rows) + 1)
	const place = i => ({ left: at(stretches[i].begin) + '%', width: at(stretches[i].end) - at(stretches[i].begin) + '%', top: rows[i] * rowHeight + '%', height: rowHeight + '%' })
	return html`
		<div class="band" aria-hidden="true">
			${tenures.map((t, i) => html`<span key=${t.token} class=${t.how ? 'tenure' : 'tenure now'} style=${place(i)} title=${`${t.holder}, token ${t.token}`}>${rowHeight >= 50 && html`<span>${t.token}</span>`}</span>`)}
			${refusals.filter(r => Date.parse(r.time) >= start).map(r => html`<span key=${refusalID(r)} class="mark" style=${{ left: at(Date.parse(r.time)) + '%' }}></span>`)}
		</div>
		<p class="axis muted" aria-hidden="true"><${Time} at=${new Date(start).toISOString()} /><span>${open ? 'now' : html`<${Time} at=${new Date(end).toISOString()} />`}</span></p>`
}
