package replay

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// allLost says whether every renewal was refused because its token holds nothing. Such an
// answer needs no entry: any node gives it from the state that it has, which may be old. A
// token that was issued and holds nothing never will again, so the answer stays true.
func (a *asked) allLost() bool {
	if a.call == callRenew {
		return a.Status == http.StatusConflict
	}
	var got wire.RenewedMany
	if a.call != callRenewMany || a.Status != http.StatusOK || json.Unmarshal(a.Answer, &got) != nil {
		return false
	}
	other := func(r wire.RenewResult) bool { return r.Code != wire.CodeLeaseLost }
	return len(got.Results) > 0 && !slices.ContainsFunc(got.Results, other)
}

// ofIssued says whether all tokens had been issued at the answer's index. Of others only a
// leader can say that they hold nothing, for as long as nobody gets them.
func (a *asked) ofIssued() bool {
	return !slices.ContainsFunc(a.renewals, func(r *fsmpb.Renewal) bool { return r.Token > a.Index })
}

// judgeLost compares a refusal of all renewals with the state at its index, and keeps it, so
// that no later entry may contradict it. Of a batch, some may have been refused when it came, and
// others by a later entry, whose index the answer has.
func (r *replay) judgeLost(a *asked) {
	os := make([]*fsmpb.Outcome, len(a.renewals))
	var got wire.RenewedMany
	if a.call == callRenewMany {
		if json.Unmarshal(a.Answer, &got) != nil || len(got.Results) != len(a.renewals) {
			r.answers.Find("%v: %s for %d renewals", a, a.Answer, len(a.renewals))
			return
		}
	}
	for i, one := range a.renewals {
		if os[i] = r.m.Lost(one.Name, one.Token); os[i] == nil {
			r.answers.Find("%v: %s is lost, it says, and token %d holds it", a, one.Name, one.Token)
			return
		}
		if len(a.renewals) > 1 {
			asItWas(os[i], got.Results[i].Reason)
		}
		if one.Token <= a.Index {
			r.promises.lost[renewal{one.Name, one.Token, 0}] = a
		}
		if os[i].Reason == fsmpb.Reason_REASON_EXPIRED {
			r.honoured.end(one.Token, a.Index, "refused as expired")
		}
	}
	if difference := a.differsFromRenewals(os); difference != "" {
		r.answers.Find("%v: %s", a, difference)
	}
}

// positions are where each renewal stands in its entry.
func positions(rs []*fsmpb.Renewal) map[renewal][]int {
	at := make(map[renewal][]int, len(rs))
	for i, r := range rs {
		at[renewalOf(r)] = append(at[renewalOf(r)], i)
	}
	return at
}

// judgeRenewals looks for those that were accepted, one behind the other, in the entry;
// there may be several such places, of which one must tell the answer.
func (r *replay) judgeRenewals(a *asked, e check.Entry, o *fsmpb.Outcome, at map[renewal][]int) {
	results := make([]wire.RenewResult, 1) // of a single one: accepted
	if a.call == callRenewMany {
		var got wire.RenewedMany
		if a.Status == http.StatusOK && (json.Unmarshal(a.Answer, &got) != nil || len(got.Results) != len(a.renewals)) {
			r.answers.Find("%v: %s for %d renewals", a, a.Answer, len(a.renewals))
			return
		}
		results = got.Results
	}
	first := max(0, slices.IndexFunc(results, func(r wire.RenewResult) bool { return r.Code == "" }))
	best := ""
	for _, i := range at[renewalOf(a.renewals[first])] {
		os := r.outcomes(a.renewals, results, first, e.Command.GetRenew().GetRenewals()[i:], o.Renewals[i:])
		if os == nil {
			continue
		}
		if best = a.differsFromRenewals(os); best == "" {
			return
		}
	}
	switch {
	case best != "":
		r.answers.Find("%v: %s", a, best)
	case a.decided():
		r.kept.Find("%v: that entry does not have the renewals asked for: %v", a, e.Command)
	}
}

// outcomes are those of a batch whose first renewal that was accepted is the first of in, a
// part of an entry. What was lost before is not in the entry. nil: it is another batch.
func (r *replay) outcomes(batch []*fsmpb.Renewal, results []wire.RenewResult, first int, in []*fsmpb.Renewal, decided []*fsmpb.Outcome) (os []*fsmpb.Outcome) {
	for k, one := range batch {
		if k >= first && len(in) > 0 && renewalOf(in[0]) == renewalOf(one) {
			os, in, decided = append(os, decided[0]), in[1:], decided[1:]
			continue
		}
		if k >= len(results) || results[k].Code != wire.CodeLeaseLost {
			return nil
		}
		o := r.m.Lost(one.Name, one.Token)
		if o == nil {
			return nil
		}
		asItWas(o, results[k].Reason)
		os = append(os, o)
	}
	return os
}

// asItWas gives a refusal the reason that was told, if the token can have been lost for that one
// before it was for the present one: when the batch came.
func asItWas(o *fsmpb.Outcome, told string) {
	last := len(lossReasons) - 1
	for last > 0 && lossReasons[last] != o.Reason {
		last--
	}
	for _, reason := range lossReasons[:last] {
		if reasonOf(reason) == told {
			o.Reason = reason
			return
		}
	}
}

// lossReasons are in the order in which they can follow each other for one token. A lease that has ended
// can be taken again, and end again.
var lossReasons = []fsmpb.Reason{
	fsmpb.Reason_REASON_WRONG_LEASE, fsmpb.Reason_REASON_EXPIRED, fsmpb.Reason_REASON_RELEASED, fsmpb.Reason_REASON_ENDED, fsmpb.Reason_REASON_SUPERSEDED,
	fsmpb.Reason_REASON_ENDED, fsmpb.Reason_REASON_RESTORED,
}

// differsFromRenewals compares the answer to one renewal, or to a batch.
func (a *asked) differsFromRenewals(os []*fsmpb.Outcome) string {
	if a.call == callRenew {
		return a.differs(os[0])
	}
	if a.Status != http.StatusOK {
		return "a batch that an entry has decided is answered 200"
	}
	var got, want wire.RenewedMany
	if difference := a.unlike(&got, &got, nil); difference != "" || len(got.Results) != len(os) {
		return fmt.Sprintf("%d results for %d renewals %s", len(got.Results), len(os), difference)
	}
	for i, o := range os {
		result := wire.RenewResult{Name: a.renewals[i].Name, Token: a.renewals[i].Token}
		if o.Code != fsmpb.Code_CODE_OK {
			result.Code, result.Reason = refusalCode(o.Code), reasonOf(o.Reason)
		} else if told := got.Results[i].ExpiresInMS; told > o.ExpiresInMs {
			return fmt.Sprintf("renewal %d is told %d ms, and has %d", i, told, o.ExpiresInMs)
		} else {
			result.ExpiresInMS = told
		}
		if want.Results = append(want.Results, result); got.Results[i] != result {
			return fmt.Sprintf("renewal %d: got %+v, want %+v", i, got.Results[i], result)
		}
	}
	return ""
}
