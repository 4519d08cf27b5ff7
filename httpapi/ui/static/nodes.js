// The nodes of the cluster.

import { html } from './preact/htm-preact.js'
import { Action } from './actions.js'
import { Caveat, Detail, Facts, count, limitName, link, plural, elapsed } from './parts.js'
import { away, knowledge, pageOf, store } from './store.js'

// spare is how many more nodes may fail; below 0: there is no majority.
function spare({ nodes }) {
	const voters = nodes.filter(n => n.role === 'voter')
	return voters.filter(n => n.healthy).length - (Math.floor(voters.length / 2) + 1)
}

const isKnown = () => knowledge('nodes').state === 'known'

function verdict(c) {
	if (!isKnown()) return ['warn', 'The state of the nodes is unknown.']
	if (c.nodes.length === 0) return ['bad', 'This node has no cluster yet.']
	const left = spare(c)
	if (left < 0 && c.leader) return ['bad', 'Most voters are not ready, although this node still has a leader. Find the cause before you restart a node.']
	if (left < 0) return ['bad', 'This node sees no working majority. Unless it is only cut off from the others, holders keep their leases, but nothing can be granted or written.']
	if (!c.leader) return ['bad', c.problems ? 'This node knows of no leader. If it is cut off, the others may have one.' : 'The nodes are electing a leader.']
	if (left === 0) return c.nodes.every(n => n.healthy) ? ['good', 'All nodes are healthy. The cluster needs every voter.'] : ['warn', 'If another voter fails, the cluster stops.']
	return ['good', `The cluster works, and would survive the loss of ${plural(left, 'node')}.`]
}

const behind = (c, n) => Math.max(0, (c.nodes.find(n => n.leader)?.applied_index ?? c.index) - n.applied_index)

// While a new cluster waits for a clock, no node has applied anything, so only the leader's limits show that it answers.
const answers = n => n.applied_index > 0 || n.last_contact_ms > 0 || (store.cluster.index === 0 && store.cluster.limits?.some(l => l.node === n.name))

function stateOf(n) {
	if (!n.healthy) return answers(n) ? 'not ready' : 'down'
	if (n.leader) return 'leads'
	if (n.role !== 'voter') return 'catches up'
	return store.cluster.leader ? 'follows' : 'ready' // a node that is cut off can't tell which of the others leads
}

// State shows no node as healthy, or as down, by an old status.
const State = ({ n }) => (isKnown() ? html`<span class=${'state ' + (n.healthy ? 'good' : 'bad')}>${stateOf(n)}</span>` : html`<span class="state">unknown</span>`)

export function Nodes({ name }) {
	const c = store.cluster
	const caveat = html`<${Caveat} of=${knowledge('nodes')} what="the nodes" />`
	if (!c) return html`<section class="list" aria-label="Nodes"><div class="tools"><h1 tabindex="-1">Nodes</h1></div>${caveat}</section>`
	const [how, text] = verdict(c)
	return html`
		<section class="list" aria-label="Nodes">
			<div class="tools"><h1 tabindex="-1">Nodes</h1></div>
			${caveat}
			<div class="verdict">
				<div class="fence" aria-hidden="true">${c.nodes.map(n => html`<span key=${n.name} class=${!isKnown() ? '' : !n.healthy ? 'down' : n.leader ? 'leader' : ''}></span>`)}</div>
				<p class=${how}>${text}</p>
			</div>
			${c.notes?.map(note => html`<p key=${note} class="note">Note: ${note}.</p>`)}
			<table class="rows" aria-label="Nodes">
				<thead><tr><th scope="col">Node</th><th scope="col">State</th><th scope="col" class="figure">Behind</th><th scope="col" class="wide">Version</th></tr></thead>
				<tbody>${c.nodes.map(n => html`
					<tr key=${n.name} aria-current=${n.name === name ? 'true' : null}>
						<td class="name"><a class="row" href=${link('nodes', n.name)}>${n.name}</a><span class="narrow">${n.http_addr}</span></td>
						<td><${State} n=${n} /></td>
						<td class="figure">${isKnown() && n.healthy ? count(behind(c, n)) : '–'}</td>
						<td class="wide">${n.version}</td>
					</tr>`)}</tbody>
			</table>
		</section>
		${name !== undefined && html`<${Node} name=${name} key=${name} />`}`
}

function Node({ name }) {
	const c = store.cluster
	const n = c.nodes.find(n => n.name === name)
	const caveat = html`<${Caveat} of=${knowledge('nodes')} what="the nodes" />`
	if (!n) return html`<${Detail} view="nodes" kind="Node" name=${name}>${caveat}${isKnown() && html`<p class="empty">There is no such node.</p>`}<//>`
	const healthy = isKnown() && n.healthy
	const why = !isKnown() ? 'Its state is unknown.' : n.leader ? 'It leads already.' : n.role !== 'voter' ? 'It does not vote yet.' : !n.healthy ? (answers(n) ? 'It is not ready.' : 'It does not answer.') :
		!store.me?.admin ? 'Only an admin can do that.' : away() ? 'Open the page of another node for that.' : ''
	return html`
		<${Detail} view="nodes" kind="Node" name=${name}>
			${caveat}
			<${Facts} of=${[
				['State', html`<${State} n=${n} />`], ['Role', n.role],
				['Behind the leader', healthy && plural(behind(c, n), 'entry', 'entries')], ['Heard from the leader', healthy && !n.leader && elapsed(n.last_contact_ms) + ' ago'],
				['API', html`<a href=${pageOf(n)}>${n.http_addr}</a>`], ['Raft', n.raft_addr], ['Version', n.version], ['Permissions', n.permissions],
				...(c.limits ?? []).filter(l => l.node === name).map(l => [limitName(l), `${count(l.used)} of ${count(l.max)} ${l.unit}`]),
			].map(([name, value]) => [name, value || null])} />
			<${Action} label="Make it the leader" title=${`Hand leadership to ${name}?`} why=${why} what=${'the transfer of leadership to ' + name} target="/v1/cluster/transfer" body=${{ to: name }}>
				<p>Leases and waiting clients stay. For a moment, requests take longer.</p>
			<//>
			${why && html`<p class="muted">${why}</p>`}
		<//>`
}
