package team

import (
	"cmp"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// The sizes of the texts in an order, in bytes.
const (
	maxOrderedList = 240 << 10 // it leaves an order room for the same lists before its signature
	maxOrderedPin  = 400 << 10
	// OrderStep is the room for lists in an order that does nothing else.
	OrderStep = wire.MaxSealedOrder - 64<<10
)

// Delivery splits a team's lists into the messages that a machine or the depot gets (R49).
type Delivery struct {
	List    signerfile.TeamList // for a party that may hold none
	InForce *teamlist.InForce   // nil for a team without a chain
}

// IsLong reports whether the chain is too long to send it whole.
func (d Delivery) IsLong() bool { return d.InForce != nil && !d.InForce.FitsOneText() }

func (d Delivery) textWith(u teamlist.Update) []byte {
	list := d.List
	list.Chain = u.Format()
	return list.Format()
}

// Texts returns the messages for the depot, or for a machine over SSH. They must be sent in order.
func (d Delivery) Texts(known teamlist.Digest) (texts [][]byte) {
	if !d.IsLong() {
		return [][]byte{d.List.Format()}
	}
	for _, u := range d.InForce.Route(known) {
		texts = append(texts, d.textWith(u))
	}
	return texts
}

// OrderText returns the list to embed in an order, for a machine that may not have any list yet.
func (d Delivery) OrderText(takesSteps bool) []byte {
	if d.FitsOrder() {
		return d.List.Format()
	}
	if text := d.textWith(d.InForce.Pinned(0)); takesSteps && len(text) <= maxOrderedPin {
		return text
	}
	return d.textWith(d.InForce.Update(d.InForce.Head.Digest)) // the order brings the lists, like any other order
}

// FitsOrder reports whether the text of an order has room for all lists.
func (d Delivery) FitsOrder() bool { return d.InForce == nil || len(d.List.Format()) <= maxOrderedList }

// OrderTextFrom returns the list in the text of an order for a machine that holds the list "known". With "needsSteps", the
// text only names the list in force, and steps must bring the lists first.
func (d Delivery) OrderTextFrom(known teamlist.Digest) (text []byte, needsSteps bool) {
	if text := d.textWith(d.InForce.Update(known)); len(text) <= maxOrderedList {
		return text, false
	}
	return d.textWith(d.InForce.Update(d.InForce.Head.Digest)), true
}

// Difference says what a list changes on a machine, as far as its last report tells. "names" has people by fingerprint.
func Difference(list signerfile.TeamList, exact bool, report wire.MachineSigners, names map[string]string) string {
	if report.AgeS == nil || report.Incomplete {
		return "the signers are not known"
	}
	var added, removed, kept []string
	for _, key := range list.Keys {
		has := func(r wire.ReportedSigner) bool {
			return r.Fingerprint == key.Fingerprint && (r.Kind == key.Kind() || r.Kind == wire.SignerUnstated)
		}
		if !slices.ContainsFunc(report.Signers, has) {
			added = append(added, key.Comment)
		}
	}
	for _, r := range report.Signers {
		_, listed := signerfile.Find(list.Keys, r.Fingerprint)
		name := cmp.Or(strings.TrimSuffix(names[r.Fingerprint], " (removed)"), r.Fingerprint)
		switch {
		case listed:
		case exact || slices.Contains(list.Former, r.Fingerprint):
			removed = append(removed, name)
		default:
			kept = append(kept, name)
		}
	}
	var parts []string
	verbs := []string{"add ", "remove ", "keep the other signer "}
	if list.TakeOver {
		verbs[2] = "remove (if the previous team added it) "
	}
	for i, people := range [][]string{added, removed, kept} {
		if len(people) > 0 {
			parts = append(parts, verbs[i]+strings.Join(people, ", "))
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "no difference")
}
