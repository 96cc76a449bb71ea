package batch

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// Every order carries the team's member lists that its machine may be missing, so that the machine learns of a removal
// with the next order that it gets (R49).
//
// The lists go just before the armored signature, where older agents ignore them. They are encrypted together with the
// order, so the plane cannot strip them.

const (
	// smallListsBytes is the size, in bytes, up to which an order simply carries all member lists. Above it, fleet asks the
	// plane which list each machine already has.
	smallListsBytes = 16 << 10
	// envelopeOverhead is the overhead, in bytes, of an encrypted order beyond its text, signature and member lists.
	envelopeOverhead = 2 << 10
	// maxUpdateListsBytes is the most member list data, in bytes, that an order to update the agent carries. Above it, the
	// order carries none. An old agent cannot accept part of a long chain, so it would refuse the very order that
	// updates it.
	maxUpdateListsBytes = wire.MaxSealedOrder - 64<<10
)

// attachMemberLists chooses the member lists to attach to each order. It omits those that the plane says the machine already
// has. The plane gains nothing by lying: the order still names the current list, so a machine that is missing part of
// the chain refuses it.
func (p *Plan) attachMemberLists(ctx context.Context, pending []*PendingOrder) error {
	inForce, err := p.client.Plane.MemberLists().DeliverableToMachines()
	if inForce == nil {
		return err
	}

	ids := make([]string, len(pending))
	for i, po := range pending {
		ids[i] = po.ID
	}

	if slices.ContainsFunc(pending, p.needsLatestMemberList) {
		if err := p.client.Plane.MemberLists().CheckNoListWithheld(ctx, p.client.Client); err != nil {
			return err
		}
	}

	updates := map[teamlist.Digest]*teamlist.Update{"": new(inForce.UpdateSince(""))}
	var reports map[string]wire.MachineSigners
	if updates[""].FormattedSizeBound() > smallListsBytes {
		// Ask which member list each machine has, so as to send only newer ones. If that fails, send them all.
		reports, _ = p.client.Client.ReportedSigners(ctx, ids)
	}

	if updates[""].FormattedSizeBound() > wire.MaxSealedOrder {
		// Not all member lists fit into an order, so send the first and the newest ones. The update also carries the
		// team's history, from which a machine can tell that lists were omitted and that the team has not forked.
		updates[""] = new(inForce.SnapshotUpdate(wire.MaxSealedOrder))
	}

	updatesAgent := p.request.About != nil && p.request.About.Kind == wire.KindUpdate
	for _, po := range pending {
		var known teamlist.Digest
		if report := reports[po.ID].TeamReport; report != nil && inForce.IsCurrentOrAncestor(teamlist.Digest(report.MemberListDigest)) {
			known = teamlist.Digest(report.MemberListDigest)
		}
		if updates[known] == nil {
			updates[known] = new(inForce.UpdateSince(known))
		}
		po.memberLists = cmp.Or(po.job.MemberListsOverride, updates[known])
		if updatesAgent && po.memberLists.FormattedSizeBound() > maxUpdateListsBytes {
			po.memberLists = nil
		}
	}

	return nil
}

// needsLatestMemberList reports whether an order contains a command that someone else may have written: a release version or
// a colleague's batch. Before signing it, fleet must be sure that it has the latest member list, which may have removed
// the author.
func (p *Plan) needsLatestMemberList(po *PendingOrder) bool {
	isOfColleague := po.job.AuthorFingerprint != "" && po.job.AuthorFingerprint != p.client.Plane.Login().KeyFingerprint()
	return po.plaintextOrder.Release != nil || isOfColleague
}

// prependMemberLists prepends the member lists to an order's signature. If they would make the order too large, it drops the
// oldest lists first, then the summary of earlier lists, and finally the keys that members added.
func prependMemberLists(update *teamlist.Update, signature []byte, textSize int) []byte {
	if update == nil {
		return signature
	}

	budget := wire.MaxSealedOrder - envelopeOverhead - textSize - len(signature)
	u := *update
	kept := 0
	if len(u.History.Lists) > 0 {
		kept = 1 // a shortened chain must still include the team's first list
	}

	for u.FormattedSizeBound() > budget && len(u.Lists) > 2*kept {
		u.Lists = slices.Concat(u.Lists[:kept], u.Lists[kept+(len(u.Lists)-kept+7)/8:])
	}

	switch {
	case u.FormattedSizeBound() <= budget:
	case kept > 0:
		u = *update
		u.History = teamlist.History{}
		return prependMemberLists(&u, signature, textSize)
	default:
		u.Additions = nil
	}

	return slices.Concat(u.Format(), signature)
}
