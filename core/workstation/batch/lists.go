package batch

import (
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
)

// addLists gives each entry its update. A report can only shorten it: the update always names the list in force, so a
// false report makes the machine refuse the order.
func (p *Plan) addLists(ctx context.Context, entries []*Addressee) error {
	held, err := p.by.Plane.TeamHeld()
	if held == nil {
		return err
	}
	updates := map[teamlist.Digest]*teamlist.Update{"": new(held.Update(""))}
	var reports map[string]wire.MachineSigners
	if len(updates[""].Format()) > fewLists {
		ids := make([]string, len(entries))
		for i, e := range entries {
			ids[i] = e.ID
		}
		reports, _ = p.by.Client.Signers(ctx, ids) // without a report, the order brings all lists
	}
	for _, e := range entries {
		var known teamlist.Digest
		if report := reports[e.ID].Team; report != nil && held.Has(teamlist.Digest(report.List)) {
			known = teamlist.Digest(report.List)
		}
		if updates[known] == nil {
			updates[known] = new(held.Update(known))
		}
		e.lists = updates[known]
	}
	return nil
}

// withLists returns the signature with the update before it. If the order has no room for all lists, it leaves out the
// earliest ones.
func withLists(update *teamlist.Update, signature []byte, textSize int) []byte {
	if update == nil {
		return signature
	}
	room := wire.MaxSealedOrder - envelopeRoom - textSize - len(signature)
	u := *update
	for {
		text := u.Format()
		switch {
		case len(text) <= room || len(u.Lists)+len(u.Additions) == 0:
			return slices.Concat(text, signature)
		case len(u.Lists) > 0:
			u.Lists = u.Lists[(len(u.Lists)+7)/8:]
		default:
			u.Additions = nil
		}
	}
}
