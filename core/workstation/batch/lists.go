package batch

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Each order brings the team's lists that its machine may lack (R49). They stand before the signature's armor, where an
// agent that knows no chain skips them. The plane cannot take them out, because they are encrypted with the order.

const (
	// fewLists is the size in bytes up to which an order brings all lists, without a question to the plane.
	fewLists = 16 << 10
	// envelopeRoom is the number of bytes that a sealed order needs beside its text, its signature and the lists.
	envelopeRoom = 2 << 10
	// maxListsOfUpdate is the size in bytes above which an order that updates the agent names no list. An agent that
	// knows no steps would refuse it, and could then never learn them.
	maxListsOfUpdate = wire.MaxSealedOrder - 64<<10
)

// addLists gives each entry its update. A report can only shorten it: the update always names the list in force, so a
// false report makes the machine refuse the order.
func (p *Plan) addLists(ctx context.Context, entries []*Addressee) error {
	inForce, err := p.by.Plane.Lists().Deliverable()
	if inForce == nil {
		return err
	}
	ids := make([]string, len(entries))
	for i, e := range entries {
		ids[i] = e.ID
	}
	if slices.ContainsFunc(entries, p.needsLatestList) {
		if err := p.by.Plane.Lists().CheckNotWithheld(ctx, p.by.Client); err != nil {
			return err
		}
	}
	updates := map[teamlist.Digest]*teamlist.Update{"": new(inForce.Update(""))}
	var reports map[string]wire.MachineSigners
	if updates[""].Size() > fewLists {
		reports, _ = p.by.Client.Signers(ctx, ids) // without a report, the order brings all lists
	}
	if updates[""].Size() > wire.MaxSealedOrder {
		updates[""] = new(inForce.Pinned(wire.MaxSealedOrder)) // with the history, a machine can tell a fork from a gap
	}
	updatesAgent := p.request.About != nil && p.request.About.Kind == wire.KindUpdate
	for _, e := range entries {
		var known teamlist.Digest
		if report := reports[e.ID].Team; report != nil && inForce.Has(teamlist.Digest(report.List)) {
			known = teamlist.Digest(report.List)
		}
		if updates[known] == nil {
			updates[known] = new(inForce.Update(known))
		}
		e.lists = cmp.Or(e.job.Lists, updates[known])
		if updatesAgent && e.lists.Size() > maxListsOfUpdate {
			e.lists = nil
		}
	}
	return nil
}

// needsLatestList reports whether an order has a version or a colleague's work. A list that this computer lacks may
// have removed the author. The person's own orders need no such list.
func (p *Plan) needsLatestList(a *Addressee) bool {
	isOfColleague := a.job.Author != "" && a.job.Author != p.by.Plane.Login().Key()
	return a.order.Release != nil || isOfColleague
}

// withLists returns the signature with the update before it. If the order has no room for all lists, it leaves out the
// earliest ones, and then the history and the additions.
func withLists(update *teamlist.Update, signature []byte, textSize int) []byte {
	if update == nil {
		return signature
	}
	room := wire.MaxSealedOrder - envelopeRoom - textSize - len(signature)
	u := *update
	kept := 0
	if len(u.History.Lists) > 0 {
		kept = 1 // a pin needs the first list
	}
	for u.Size() > room && len(u.Lists) > 2*kept {
		u.Lists = slices.Concat(u.Lists[:kept], u.Lists[kept+(len(u.Lists)-kept+7)/8:])
	}
	switch {
	case u.Size() <= room:
	case kept > 0:
		u = *update
		u.History = teamlist.History{}
		return withLists(&u, signature, textSize)
	default:
		u.Additions = nil
	}
	return slices.Concat(u.Format(), signature)
}
