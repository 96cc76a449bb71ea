package teamdir

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// AcceptedChain holds the extra accepted state of a team whose member lists form a chain (see Mode).
type AcceptedChain struct {
	// SignedFilesByPath holds every signed file that is in effect, by path: member lists, keys that members added, and changes to
	// machines and settings.
	SignedFilesByPath map[string]teamlist.SignedFile `json:"files"`
	// Changes holds the parsed form of the change files in SignedFilesByPath, by path.
	Changes map[string]acceptedChange `json:"changes"`
	// SupersededChanges names the change files that later changes have completely overwritten. ReadAndVerify skips them to
	// save time. ReadAndVerify empties this map when the member list or a member's keys change, because the later changes
	// may then be invalid.
	SupersededChanges  map[string]bool `json:"superseded"`
	LatestChangeHeader Header          `json:"latest"` // the newest header among all changes

	// The remaining fields are not stored. ReadAndVerify computes them.

	// ListsToSend holds the member lists that this workstation sends to machines and the depot (see chooseListToSend). It is nil if
	// ChainView.ListWithheld is true.
	ListsToSend *teamlist.Membership `json:"-"`
	// Images holds the team's disk images, including retired ones.
	Images map[machinekey.Public]Image `json:"-"`

	listChain          *teamlist.Chain
	listsInForce       *teamlist.Membership
	latestChangeByPart map[partID]acceptedChange
}

// namedFiles is a list of files with their names.
type namedFiles struct {
	names []string
	files []teamlist.SignedFile
}

func (n *namedFiles) add(name string, f teamlist.SignedFile) {
	n.names = append(n.names, name)
	n.files = append(n.files, f)
}

// readSignedFiles reads the files in a subdirectory whose names pass "wanted". It returns those that have a valid signature and
// fit the memory budget, and reports the others as problems. It skips duplicates silently.
func (r *dirReader) readSignedFiles(sub string, wanted func(name string) bool, budget *memoryBudget) (all namedFiles) {
	for _, f := range r.previouslyAccepted(sub).files {
		budget.alreadyAccepted[f.TextDigest()] = f
	}

	found, err := listFileNames(r.dir, sub)
	if err != nil {
		r.recordProblem(sub, err)
	}

	for _, name := range found {
		if !wanted(name) {
			continue
		}

		name = filepath.Join(sub, name)
		f, err := readNormalizedFile(r.dir, name, teamlist.MaxFile)
		var signer string
		if err == nil {
			signer, err = f.VerifySignature()
		}
		if err == nil {
			err = budget.charge(f, signer)
		}
		if err == nil {
			all.add(name, f)
		} else if err != errDuplicate {
			r.recordProblem(name, err)
		}
	}

	return all
}

func isChainListName(name string) bool { return strings.Contains(name, "-") }

// previouslyAccepted returns the files of a subdirectory that the workstation has accepted before.
func (r *dirReader) previouslyAccepted(sub string) (all namedFiles) {
	if was := r.previousState.Chain; was != nil {
		for _, name := range slices.Sorted(maps.Keys(was.SignedFilesByPath)) {
			if filepath.Dir(name) == sub {
				all.add(name, was.SignedFilesByPath[name])
			}
		}
	}
	return all
}

// markAccepted records that a file is in effect. If the directory no longer contains the file, that is, its digest is not in
// "present", markAccepted also marks it as lost so that Writer.RestoreMissing can write it back.
func (r *dirReader) markAccepted(name string, f teamlist.SignedFile, present map[teamlist.Digest]bool) {
	r.nextState.Chain.SignedFilesByPath[name] = f
	if !present[f.TextDigest()] {
		r.nextState.LostFiles[name] = true
	}
}

// pinnedList returns the member list that a pin identifies, or nil. The pin is either a list's digest, or a key's
// fingerprint, which selects the latest list signed by that key.
func pinnedList(lists []teamlist.SignedFile, pin string) (latest *teamlist.SignedList) {
	for _, f := range lists {
		if string(f.TextDigest()) != pin {
			if teamlist.Digest(pin).Valid() {
				continue
			}
			if signer, _ := f.VerifySignature(); signer == "" || signer != pin {
				continue
			}
		}
		if s, err := teamlist.VerifyAndParseList(f); err == nil && (latest == nil || s.VersionNumber > latest.VersionNumber) {
			latest = s
		}
	}

	return latest
}

// chainOf builds the chain that starts at the member list whose digest is "identity". It also returns an error or nil
// for each file. The chain is nil if that first list is not among the files.
func chainOf(identity teamlist.Digest, lists []teamlist.SignedFile) (*teamlist.Chain, []error) {
	for _, f := range lists {
		if f.TextDigest() != identity {
			continue
		}
		if c, err := teamlist.NewChain(f); err == nil {
			return c, c.VerifyAndAdd(lists)
		}
	}
	return nil, nil
}

// trustedStartList returns the member list that this workstation already trusts, from which it verifies later lists. That is
// the list it accepted last, the list that the user pinned, or the first list of an upgraded team. It returns nil if
// there is none.
func (r *dirReader) trustedStartList(lists []teamlist.SignedFile) *teamlist.SignedList {
	was := &r.previousState.View
	switch {
	case was.Mode().HasChain():
		return pinnedList(r.previouslyAccepted(ListsDir).files, string(was.Chain.CurrentListPin))
	case was.ListDigest == "" || teamlist.Digest(was.TrustAnchor).Valid():
		return pinnedList(lists, was.TrustAnchor)
	}
	return r.findUpgradeList(lists)
}

// ErrOtherBranch means that the member list has forked, and the user's pin is on a different branch from the list that
// this workstation accepted.
var ErrOtherBranch = errors.New("the pin is on a different branch of the forked member list")

// verifyChainAndReadState reads a directory whose lists form a chain.
func (r *dirReader) verifyChainAndReadState(start *teamlist.SignedList, lists namedFiles) error {
	v := &r.nextState.View
	chain, _ := chainOf(start.FirstListDigest(), r.previouslyAccepted(ListsDir).files)
	if chain == nil {
		chain, _ = chainOf(start.FirstListDigest(), lists.files)
	}
	if chain == nil || chain.List(start.Digest) == nil {
		return ErrNotConfirmed
	}

	for i, err := range chain.VerifyAndAdd(lists.files) {
		if err != nil {
			r.recordProblem(lists.names[i], err)
		}
	}

	if pin := teamlist.Digest(v.TrustAnchor); pin.Valid() {
		switch {
		case chain.List(pin) == nil:
			return ErrNotConfirmed
		case chain.IsSameOrDescendant(pin, start.Digest):
			start = chain.List(pin)
		case !chain.IsSameOrDescendant(start.Digest, pin):
			return ErrOtherBranch
		}
	}

	head := newestUnforkedList(chain, start)
	checkout := chain.Subset(lists.files)
	r.nextState.Chain = &AcceptedChain{SignedFilesByPath: map[string]teamlist.SignedFile{}, listChain: chain}
	v.setCurrentList(head, chain)

	v.CheckoutBehind = checkout == nil || checkout.List(head.Digest) == nil
	switch {
	case checkout == nil:
		r.recordProblem(ListsDir, errors.New("it is missing; if you moved the directory, run fleet team use with its new path"))
	case v.CheckoutBehind:
		r.recordProblem(ListsDir, fmt.Errorf("it is missing member list %d, which this workstation has already accepted", head.VersionNumber))
	case len(v.Chain.OtherForkSides) > 0:
		r.recordProblem(ListsDir, errors.New(forkProblem))
	}

	present := map[teamlist.Digest]bool{}
	for _, f := range lists.files {
		present[f.TextDigest()] = checkout != nil && checkout.List(f.TextDigest()) != nil
	}

	for _, s := range chain.ListsSince("", head.Digest) {
		r.markAccepted(chainListFileName(s), s.File, present)
	}

	additions := r.readAdditionsIntoPeople(head)
	v.addMutualRemovalProblems(chain, head)
	if given := chooseListToSend(chain, checkout, head); given != nil {
		r.nextState.Chain.ListsToSend, _ = chain.MembershipAt(given, additions)
	}

	v.Chain.ListWithheld = r.nextState.Chain.ListsToSend == nil
	r.readAndApplyChanges()
	if lost := len(r.nextState.LostFiles); lost > 0 && !v.CheckoutBehind {
		r.recordProblem(slices.Min(slices.Collect(maps.Keys(r.nextState.LostFiles))),
			fmt.Errorf("it is missing, although this workstation accepted it earlier (%d missing in total)", lost))
	}

	r.recordUnsealedWorkstations()
	return nil
}

func chainListFileName(s *teamlist.SignedList) string {
	return nameWithDigest(unchainedListPath(s.VersionNumber), s.File)
}

// newestUnforkedList follows the chain from "start" to the newest member list. If the chain forks, it stops at the last
// list before the fork, because only a user may choose a branch (invariant 1).
func newestUnforkedList(chain *teamlist.Chain, start *teamlist.SignedList) *teamlist.SignedList {
	later := slices.DeleteFunc(chain.Heads(), func(s *teamlist.SignedList) bool { return !chain.IsSameOrDescendant(s.Digest, start.Digest) })
	if base := chain.CommonAncestor(later...); chain.IsSameOrDescendant(base.Digest, start.Digest) {
		return base
	}
	return start
}

func (v *View) setCurrentList(head *teamlist.SignedList, chain *teamlist.Chain) {
	v.MemberList = List{Kind: KindList, TeamID: head.TeamID, SequenceNumber: head.VersionNumber, Roster: head.Roster}
	v.ListDigest = string(head.Digest)
	v.ListSigner = head.SignerFingerprint
	v.Chain = &ChainView{IdentityDigest: head.FirstListDigest(), CurrentListPin: head.Digest, TeamPublicKey: head.TeamAgeKey, Carrier: head.DirectoryCarrier}
	for _, s := range chain.Heads() {
		if s.Digest != head.Digest {
			v.Chain.OtherForkSides = append(v.Chain.OtherForkSides,
				ForkBranch{HeadListPin: s.Digest, HeadListNumber: s.VersionNumber, Signer: s.SignerFingerprint})
		}
	}
}

// chooseListToSend chooses the member list that this workstation sends to machines. "head" is the list that it has accepted,
// and "checkout" holds the lists that are in the directory now.
//
// Normally the answer is head. But the directory may have lost head, or contain a fork, and machines must not get a
// right that the directory does not grant (invariant 4). chooseListToSend then returns a list that is safe either way, or nil
// if there is none.
func chooseListToSend(chain, checkout *teamlist.Chain, head *teamlist.SignedList) *teamlist.SignedList {
	if checkout == nil {
		return nil
	}

	sides := checkout.Heads()
	if checkout.List(head.Digest) == nil {
		last := sides[0]
		switch {
		case !slices.ContainsFunc(sides, func(s *teamlist.SignedList) bool { return !head.GrantsNoMoreThan(&s.Roster) }):
			return head // head grants nothing beyond the directory's lists, and someone may be hiding a removal
		case len(sides) == 1 && chain.IsSameOrDescendant(head.Digest, last.Digest) && last.GrantsNoMoreThan(&head.Roster):
			return last // head only adds rights to this list, and the team may have reverted that on purpose
		}
		return nil
	}

	sides = dropRevokedBranches(chain, head, sides)
	switch {
	case !slices.ContainsFunc(sides, func(s *teamlist.SignedList) bool { return s.Digest == head.Digest }):
		return nil // head is not the tip of any branch
	case len(sides) == 1 || !teamlist.HaveCommonAdmin(sides...):
		return head
	}

	if merged := chain.MergeFork(head, sides, time.Time{}); !head.GrantsNoMoreThan(&merged) {
		return nil
	}

	return head
}

// dropRevokedBranches drops the branches of a fork that were written by keys that "head" has removed, or by administrators whom
// those keys appointed.
func dropRevokedBranches(chain *teamlist.Chain, head *teamlist.SignedList, sides []*teamlist.SignedList) []*teamlist.SignedList {
	return slices.DeleteFunc(slices.Clone(sides), func(s *teamlist.SignedList) bool { return chain.IsForkByRemovedKeys(head, s) })
}

// readAdditionsIntoPeople reads the keys and workstations that members added for themselves, and fills in View.People. It returns
// the addition files that it found in the directory.
func (r *dirReader) readAdditionsIntoPeople(head *teamlist.SignedList) []teamlist.SignedFile {
	found := r.readSignedFiles(PeopleDir, func(string) bool { return true }, newMemoryBudget(additionsBudget, &head.Roster, fullKeyPredicate(&head.Roster)))
	chain := r.nextState.Chain.listChain
	inCheckout, failures := chain.MembershipAt(head, found.files)

	present := map[teamlist.Digest]bool{}
	for i, err := range failures {
		present[found.files[i].TextDigest()] = present[found.files[i].TextDigest()] || err == nil
		if err != nil && !errors.Is(err, teamlist.ErrAdditionRevoked) {
			r.recordProblem(found.names[i], err)
		}
	}

	inForce, _ := chain.MembershipAt(head, slices.Concat(found.files, r.previouslyAccepted(PeopleDir).files))
	r.nextState.Chain.listsInForce = inForce
	for _, a := range inForce.AcceptedAdditions {
		if signer, _ := teamlist.FindKey(inForce.Keys, a.SignerFingerprint); a.SignedFile != nil {
			r.markAccepted(additionFileName(signer.Comment, a.SignedFile), a.SignedFile, present)
		}
	}

	r.nextState.View.People = peopleOf(inForce, inCheckout)
	return found.files
}

func additionFileName(person string, f teamlist.SignedFile) string {
	return nameWithDigest(personFileName(person), f)
}

// peopleOf builds View.People. A member's SSH keys come from "listsInForce", which includes additions that were accepted
// earlier. The workstations come only from "inCheckout", the files now in the directory, so that deleting a
// workstation's file stops fleet from encrypting for it (invariant 4).
func peopleOf(inForce, inCheckout *teamlist.Membership) (people []Person) {
	for _, m := range inForce.CurrentList.Members {
		person := Person{Name: m.Name, Admin: m.Admin}
		for _, key := range inForce.Keys {
			if key.Comment == m.Name {
				person.Keys = append(person.Keys, Key{
					Fingerprint:          key.Fingerprint,
					SignerLine:           key.SignerFileLine(),
					Limited:              key.Kind() != wire.SignerFull,
					AddedWithFingerprint: key.AddedWith,
				})
			}
		}

		added := slices.SortedStableFunc(slices.Values(inCheckout.AcceptedAdditions),
			func(a, b teamlist.AcceptedAddition) int { return a.SignedAt.Compare(b.SignedAt) })
		for _, a := range added {
			signer, _ := teamlist.FindKey(inCheckout.Keys, a.SignerFingerprint)
			isByOwnFullKey := signer.Comment == m.Name && signer.Kind() == wire.SignerFull
			if a.Kind == teamlist.KindComputer && isByOwnFullKey && !slices.Contains(person.ReaderAgeKeys, a.AddedKey) {
				person.ReaderAgeKeys = append(person.ReaderAgeKeys, a.AddedKey)
			}
		}

		person.ReaderAgeKeys = person.ReaderAgeKeys[max(0, len(person.ReaderAgeKeys)-maxComputers):]
		people = append(people, person)
	}

	return people
}

// identifyChainedTeam describes the member list that the pin identifies. If the pin matches none, it describes the latest
// list of the first team that it finds in the directory.
func identifyChainedTeam(dir, pin string) (ClaimedTeam, bool) {
	r := &dirReader{dir: dir, previousState: &AcceptedState{}, nextState: &AcceptedState{}}
	lists := r.readChainLists(&View{TrustAnchor: pin}).files
	s := pinnedList(lists, pin)
	for i := 0; s == nil && i < len(lists); i++ {
		if chain, _ := chainOf(lists[i].TextDigest(), lists); chain != nil {
			s = newestUnforkedList(chain, chain.First())
		}
	}

	if s == nil {
		return ClaimedTeam{}, false
	}

	signer, _ := teamlist.FindKey(s.Keys(), s.SignerFingerprint)
	return ClaimedTeam{TeamID: s.TeamID, SigningAdminName: signer.Comment, AdminFingerprint: s.SignerFingerprint, ListPin: s.Digest}, true
}
