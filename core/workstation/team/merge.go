package team

import (
	"context"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/workstation/localstate"
)

// MutualRemovalAdvice says what to do before a merge, if two administrators have removed each other.
const MutualRemovalAdvice = "if this workstation accepted an attacker's member list, first run fleet team rm NAME --distrust --since TIME"

// MergeForkedLists merges the branches of a forked member list, and reports whether there was a fork. It prints the result first,
// and stops if "agree" returns an error. "mutual" tells "agree" that two administrators removed each other, and that
// the merge overrules one of them.
func MergeForkedLists(ctx context.Context, deps Deps, agree func(mutual bool) error) (merged bool, err error) {
	if err := deps.Plane.Team().Mode().RequireChain("a merge"); err != nil {
		return false, err
	}

	editor, err := OpenEditor(ctx, deps)
	if err != nil {
		return false, err
	}
	defer editor.Close()

	v := &editor.Accepted.View
	if len(v.Chain.OtherForkSides) == 0 {
		return false, nil
	}
	if v.CheckoutBehind {
		return false, localstate.ForkedOrBehindError(v)
	}

	if err := editor.loadSigningMember(); err != nil {
		return false, err
	}

	sides, roster := editor.Accepted.PreviewMerge(time.Now().UTC().Truncate(time.Millisecond))
	if i := slices.IndexFunc(sides, func(s *teamlist.SignedList) bool { return !s.IsAdmin(editor.signerFingerprint) }); i >= 0 {
		return false, fault.New(fault.Refused, "not_an_admin", "your key does not belong to an administrator in the member list %s", sides[i].Digest).
			WithSteps(
				remedy.Fix("ask someone who is an administrator on both branches"),
				remedy.Remove("if there is none, remove the other branch's files from members/, and run", "team", "sync", "--take-over").
					Destroying("the other branch's changes on the machines"),
			)
	}

	for _, side := range sides {
		deps.Notef("compared with list %d by %s (%s):", side.VersionNumber, v.SignerName(side.SignerFingerprint), side.Digest.Short())
		for _, line := range describeKeyChanges(&side.Roster, &roster) {
			deps.Notef("  %s", line)
		}
	}

	mutual := v.MutualRemovals()
	printSection(deps, "The merge overrules one side of a mutual removal; "+MutualRemovalAdvice+":", mutual)
	if err := agree(len(mutual) > 0); err != nil {
		return false, err
	}

	replaced, err := editor.Writer.WriteMergedList(sides, roster)
	if err != nil {
		return false, wrapListError(err)
	}

	return true, editor.acceptWrittenList(ctx, replaced)
}

// describeKeyChanges describes how the keys of "next" differ from those of "was".
func describeKeyChanges(was, next *teamlist.Roster) (lines []string) {
	before := was.Keys()
	after := next.Keys()
	for _, key := range before {
		if _, stays := teamlist.FindKey(after, key.Fingerprint); !stays {
			lines = append(lines, describeRemoval(key.Comment, key.Fingerprint))
		}
	}

	for _, key := range after {
		switch old, known := teamlist.FindKey(before, key.Fingerprint); {
		case !known:
			lines = append(lines, "add "+describeKey(key))
		case old.Admin != key.Admin || !old.SameRights(key.Signer):
			lines = append(lines, "change "+describeKey(key))
		}
	}

	if len(lines) == 0 {
		return []string{"no difference"}
	}

	return lines
}

func describeRemoval(member, key string) string { return "remove " + member + " " + key }

func describeKey(key teamlist.Key) string {
	rights := "member"
	switch {
	case key.Admin:
		rights = "administrator"
	case key.OrdersOnly:
		rights = signerfile.DescribeRightsAndScope(key.Signer)
	}
	return key.Comment + " " + key.Fingerprint + ": " + rights
}
