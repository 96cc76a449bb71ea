package team

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Size limits, in bytes, for member lists that are sent inside an order.
const (
	maxOrderListBytes    = 240 << 10 // leaves space for a second copy, because an order also carries the lists outside its signed text
	maxPinnedUpdateBytes = 400 << 10
	// MaxListOnlyOrderBytes is how many bytes of member lists fit in an order that carries nothing else.
	MaxListOnlyOrderBytes = wire.MaxSealedOrder - 64<<10
)

// ListDelivery splits a team's member lists into messages that are small enough to send to a machine or the depot (R49).
type ListDelivery struct {
	FullList  signerfile.TeamList  // the complete form, for a recipient that has no member list yet
	ListChain *teamlist.Membership // nil for a team without a chain
}

// ExceedsOneMessage reports whether the chain of member lists is too long for one message.
func (d ListDelivery) ExceedsOneMessage() bool {
	return d.ListChain != nil && !d.ListChain.ChainFitsSignerFile()
}

func (d ListDelivery) encodeUpdate(u teamlist.Update) []byte {
	list := d.FullList
	list.ChainUpdateText = u.Format()
	return list.Format()
}

// UpdateMessages returns the messages that update the depot, or a machine over SSH, from the member list "known" to the current
// one. They must be sent in order.
func (d ListDelivery) UpdateMessages(known teamlist.Digest) (texts [][]byte) {
	if !d.ExceedsOneMessage() {
		return [][]byte{d.FullList.Format()}
	}
	for _, u := range d.ListChain.UpdatesToSend(known) {
		texts = append(texts, d.encodeUpdate(u))
	}
	return texts
}

// InitialOrderText returns the member list to embed in an order, for a machine that may not have any list yet. If the whole
// chain does not fit, it returns a shortened form. "takesSteps" says whether the agent is new enough to start from the
// current list without the full chain.
func (d ListDelivery) InitialOrderText(takesSteps bool) []byte {
	if d.FullChainFitsOrder() {
		return d.FullList.Format()
	}
	if text := d.encodeUpdate(d.ListChain.SnapshotUpdate(0)); takesSteps && len(text) <= maxPinnedUpdateBytes {
		return text
	}
	// Send just the current list's digest; batch.attachMemberLists attaches the missing lists.
	return d.encodeUpdate(d.ListChain.UpdateSince(d.ListChain.CurrentList.Digest))
}

// FullChainFitsOrder reports whether the whole chain of member lists fits in an order.
func (d ListDelivery) FullChainFitsOrder() bool {
	return d.ListChain == nil || len(d.FullList.Format()) <= maxOrderListBytes
}

// OrderUpdateSince returns the update to embed in an order for a machine that has the member list "known". If the missing
// lists do not fit, "needsSteps" is true and the text only names the current list. The caller must then send the
// missing lists first, in separate orders.
func (d ListDelivery) OrderUpdateSince(known teamlist.Digest) (text []byte, needsSteps bool) {
	if text := d.encodeUpdate(d.ListChain.UpdateSince(known)); len(text) <= maxOrderListBytes {
		return text, false
	}
	return d.encodeUpdate(d.ListChain.UpdateSince(d.ListChain.CurrentList.Digest)), true
}

// DescribeSignerChanges describes how sending a member list would change a machine's signers, judging by the machine's last
// report. "chain" is nil for a team without one, and "names" maps fingerprints to user names.
func DescribeSignerChanges(
	list signerfile.TeamList, chain *teamlist.Membership, exact bool, report wire.MachineSigners, names map[string]string,
) string {
	if report.CheckInAgeS == nil || report.Incomplete {
		return "the signers are not known"
	}

	reportedKeys := keysOfReportedList(chain, report)
	var added, removed, kept, changed, resent []string
	for _, key := range list.Signers {
		has := func(r wire.ReportedSigner) bool {
			fitsKind := r.Kind == key.Kind() || r.Kind == wire.SignerUnstated
			return r.Fingerprint == key.Fingerprint && fitsKind
		}

		before, isKnown := teamlist.FindKey(reportedKeys, key.Fingerprint)
		switch {
		case !slices.ContainsFunc(report.Signers, has):
			added = append(added, key.Comment)
		case isKnown && !before.SameRights(key):
			changed = append(changed, key.Comment)
		case !isKnown && key.Limits != nil: // a report has only the kind of each key
			resent = append(resent, key.Comment)
		}
	}

	for _, r := range report.Signers {
		_, listed := signerfile.Find(list.Signers, r.Fingerprint)
		name := cmp.Or(strings.TrimSuffix(names[r.Fingerprint], " (removed)"), r.Fingerprint)
		switch {
		case listed:
		case exact || slices.Contains(list.RemovedFingerprints, r.Fingerprint):
			removed = append(removed, name)
		default:
			kept = append(kept, name)
		}
	}

	var parts []string
	verbs := []string{"add ", "remove ", "keep the other signer ", "change the limits of ", "send the current limits of "}
	if list.ReplaceOtherChain {
		verbs[2] = "remove (if the previous team added it) "
	}

	for i, people := range [][]string{added, removed, kept, changed, resent} {
		if len(people) > 0 {
			parts = append(parts, verbs[i]+strings.Join(people, ", "))
		}
	}

	return cmp.Or(strings.Join(parts, "; "), "no difference")
}

// keysOfReportedList returns the keys of the member list that a machine has, or nil if that list is unknown.
func keysOfReportedList(chain *teamlist.Membership, report wire.MachineSigners) []teamlist.Key {
	if chain == nil || report.TeamReport == nil {
		return nil
	}

	switch reported := chain.List(teamlist.Digest(report.TeamReport.MemberListDigest)); {
	case reported == nil:
		return nil
	case reported.Digest == chain.CurrentList.Digest:
		return chain.Keys
	default:
		return reported.Keys()
	}
}
