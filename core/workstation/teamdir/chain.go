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

// AcceptedChain is the part of Accepted that only a team with a chain has.
type AcceptedChain struct {
	// Files has the lists, additions and changes that are in force, by name.
	Files map[string]teamlist.File `json:"files"`
	// Changes has the parsed changes among Files.
	Changes map[string]acceptedChange `json:"changes"`
	// Superseded has the names of the changes that no longer matter under these keys. They are not read again.
	Superseded map[string]bool `json:"superseded"`
	Latest     Header          `json:"latest"` // of any change

	// The other fields are set by Read, and are not stored.

	// Given is what the computer gives to machines (invariant 4). It is nil if ChainView.Withheld is true.
	Given *teamlist.InForce `json:"-"`
	// Images has the disk images, with the retired ones.
	Images map[machinekey.Public]Image `json:"-"`

	chain   *teamlist.Chain
	inForce *teamlist.InForce
	parts   map[part]acceptedChange
}

// named is a list of files with their names.
type named struct {
	names []string
	files []teamlist.File
}

func (n *named) add(name string, f teamlist.File) {
	n.names = append(n.names, name)
	n.files = append(n.files, f)
}

// readAll reads the lists or additions in a subdirectory that have a correct signature, and fit into the room.
func (r *reader) readAll(sub string, wanted func(name string) bool, room *room) (all named) {
	for _, f := range r.acceptedBefore(sub).files {
		room.accepted[f.Digest()] = f
	}
	found, err := names(r.dir, sub)
	if err != nil {
		r.refuse(sub, err)
	}
	for _, name := range found {
		if !wanted(name) {
			continue
		}
		name = filepath.Join(sub, name)
		f, err := readFile(r.dir, name, teamlist.MaxFile)
		var signer string
		if err == nil {
			signer, err = f.Signer()
		}
		if err == nil {
			err = room.take(f, signer)
		}
		if err == nil {
			all.add(name, f)
		} else if err != errCopy {
			r.refuse(name, err)
		}
	}
	return all
}

func isListName(name string) bool { return strings.Contains(name, "-") }

// acceptedBefore returns the files of a subdirectory that the computer has accepted before.
func (r *reader) acceptedBefore(sub string) (all named) {
	if was := r.previous.Chain; was != nil {
		for _, name := range slices.Sorted(maps.Keys(was.Files)) {
			if filepath.Dir(name) == sub {
				all.add(name, was.Files[name])
			}
		}
	}
	return all
}

// keep records a file that is in force. "present" has the digests of the checkout's files.
func (r *reader) keep(name string, f teamlist.File, present map[teamlist.Digest]bool) {
	r.next.Chain.Files[name] = f
	if !present[f.Digest()] {
		r.next.Lost[name] = true
	}
}

// pinnedList returns the list that a pin confirms, or nil. A fingerprint confirms the latest list that its key has signed.
func pinnedList(lists []teamlist.File, pin string) (latest *teamlist.Signed) {
	for _, f := range lists {
		if string(f.Digest()) != pin {
			if teamlist.Digest(pin).Valid() {
				continue
			}
			if signer, _ := f.Signer(); signer == "" || signer != pin {
				continue
			}
		}
		if s, err := teamlist.Open(f); err == nil && (latest == nil || s.Number > latest.Number) {
			latest = s
		}
	}
	return latest
}

// chainOf returns the lists of a team among the files, and an error or nil for each file. It returns nil without the first list.
func chainOf(identity teamlist.Digest, lists []teamlist.File) (*teamlist.Chain, []error) {
	for _, f := range lists {
		if f.Digest() != identity {
			continue
		}
		if c, err := teamlist.NewChain(f); err == nil {
			return c, c.Add(lists)
		}
	}
	return nil, nil
}

// chainStart returns the list from which a computer follows the chain, or nil if it has no reason to trust a chain.
func (r *reader) chainStart(lists []teamlist.File) *teamlist.Signed {
	was := &r.previous.View
	switch {
	case was.Mode().HasChain():
		return pinnedList(r.acceptedBefore(ListsDir).files, string(was.Chain.Pin))
	case was.ListDigest == "" || teamlist.Digest(was.Anchor).Valid():
		return pinnedList(lists, was.Anchor)
	}
	return r.upgradeOf(lists)
}

// ErrOtherSide means that a pin names a list that is neither before nor after the accepted one.
var ErrOtherSide = errors.New("the pin is on a different branch of the forked member list")

// readChain reads a directory whose lists form a chain.
func (r *reader) readChain(start *teamlist.Signed, lists named) error {
	v := &r.next.View
	chain, _ := chainOf(start.Identity(), r.acceptedBefore(ListsDir).files)
	if chain == nil {
		chain, _ = chainOf(start.Identity(), lists.files)
	}
	if chain == nil || chain.List(start.Digest) == nil {
		return ErrNotConfirmed
	}
	for i, err := range chain.Add(lists.files) {
		if err != nil {
			r.refuse(lists.names[i], err)
		}
	}
	if pin := teamlist.Digest(v.Anchor); pin.Valid() {
		switch {
		case chain.List(pin) == nil:
			return ErrNotConfirmed
		case chain.Follows(pin, start.Digest):
			start = chain.List(pin)
		case !chain.Follows(start.Digest, pin):
			return ErrOtherSide
		}
	}
	head := lastBeforeFork(chain, start)
	checkout := chain.Only(lists.files)
	r.next.Chain = &AcceptedChain{Files: map[string]teamlist.File{}, chain: chain}
	v.setList(head, chain)
	v.Behind = checkout == nil || checkout.List(head.Digest) == nil
	switch {
	case checkout == nil:
		r.refuse(ListsDir, errors.New("it is missing; if you moved the directory, run fleet team use with its new path"))
	case v.Behind:
		r.refuse(ListsDir, fmt.Errorf("it is missing member list %d, which this workstation has already accepted", head.Number))
	case len(v.Chain.Sides) > 0:
		r.refuse(ListsDir, errors.New("the member list has forked; see fleet team status"))
	}
	present := map[teamlist.Digest]bool{}
	for _, f := range lists.files {
		present[f.Digest()] = checkout != nil && checkout.List(f.Digest()) != nil
	}
	for _, s := range chain.Between("", head.Digest) {
		r.keep(chainListFile(s), s.File, present)
	}
	additions := r.readAdditions(head)
	v.noteMutualRemovals(chain, head)
	if given := givenList(chain, checkout, head); given != nil {
		r.next.Chain.Given, _ = chain.InForceAt(given, additions)
	}
	v.Chain.Withheld = r.next.Chain.Given == nil
	r.readChanges()
	if lost := len(r.next.Lost); lost > 0 && !v.Behind {
		r.refuse(slices.Min(slices.Collect(maps.Keys(r.next.Lost))), fmt.Errorf("it is missing, although this workstation accepted it earlier (%d missing in total)", lost))
	}
	r.findUnsealed()
	return nil
}

func chainListFile(s *teamlist.Signed) string { return uniqueName(listFile(s.Number), s.File) }

// lastBeforeFork follows the chain from "start", and returns the last list before it forks (invariant 1).
func lastBeforeFork(chain *teamlist.Chain, start *teamlist.Signed) *teamlist.Signed {
	later := slices.DeleteFunc(chain.Heads(), func(s *teamlist.Signed) bool { return !chain.Follows(s.Digest, start.Digest) })
	if base := chain.Base(later...); chain.Follows(base.Digest, start.Digest) {
		return base
	}
	return start
}

func (v *View) setList(head *teamlist.Signed, chain *teamlist.Chain) {
	v.List = List{Header: Header{Kind: KindList, Team: head.Team, Number: head.Number}, Roster: head.Roster}
	v.ListDigest = string(head.Digest)
	v.ListSigner = head.Signer
	v.Chain = &ChainView{Identity: head.Identity(), Pin: head.Digest, Key: head.Key, Carrier: head.Carrier}
	for _, s := range chain.Heads() {
		if s.Digest != head.Digest {
			v.Chain.Sides = append(v.Chain.Sides, Side{Pin: s.Digest, Number: s.Number, Signer: s.Signer})
		}
	}
}

// givenList returns the list that a computer sends to machines, or nil if the members' rights are unclear (invariant 4).
func givenList(chain, checkout *teamlist.Chain, head *teamlist.Signed) *teamlist.Signed {
	if checkout == nil {
		return nil
	}
	sides := checkout.Heads()
	if checkout.List(head.Digest) == nil {
		last := sides[0]
		switch {
		case !slices.ContainsFunc(sides, func(s *teamlist.Signed) bool { return !head.Within(&s.Roster) }):
			return head // somebody withholds a removal
		case len(sides) == 1 && chain.Follows(head.Digest, last.Digest) && last.Within(&head.Roster):
			return last // the accepted list only adds, and may have been rejected
		}
		return nil
	}
	sides = withoutVoid(chain, head, sides)
	switch {
	case !slices.ContainsFunc(sides, func(s *teamlist.Signed) bool { return s.Digest == head.Digest }):
		return nil // the computer has no side
	case len(sides) == 1 || !teamlist.HaveCommonAdmin(sides...):
		return head
	}
	if merged := chain.Merge(head, sides, time.Time{}); !head.Within(&merged) {
		return nil
	}
	return head
}

// withoutVoid drops the sides of a fork that only removed keys have signed.
func withoutVoid(chain *teamlist.Chain, head *teamlist.Signed, sides []*teamlist.Signed) []*teamlist.Signed {
	return slices.DeleteFunc(slices.Clone(sides), func(s *teamlist.Signed) bool { return chain.IsVoid(head, s) })
}

// readAdditions puts the people into the view, and returns the additions that the checkout has.
func (r *reader) readAdditions(head *teamlist.Signed) []teamlist.File {
	found := r.readAll(PeopleDir, func(string) bool { return true }, newRoom(additionsRoom, &head.Roster, hasFullKey(&head.Roster)))
	chain := r.next.Chain.chain
	inCheckout, failures := chain.InForceAt(head, found.files)
	present := map[teamlist.Digest]bool{}
	for i, err := range failures {
		present[found.files[i].Digest()] = present[found.files[i].Digest()] || err == nil
		if err != nil && !errors.Is(err, teamlist.ErrEnded) {
			r.refuse(found.names[i], err)
		}
	}
	inForce, _ := chain.InForceAt(head, slices.Concat(found.files, r.acceptedBefore(PeopleDir).files))
	r.next.Chain.inForce = inForce
	for _, a := range inForce.Added {
		if signer, _ := teamlist.FindKey(inForce.Keys, a.Signer); a.File != nil {
			r.keep(additionFile(signer.Comment, a.File), a.File, present)
		}
	}
	r.next.View.People = peopleOf(inForce, inCheckout)
	return found.files
}

func additionFile(person string, f teamlist.File) string {
	return uniqueName(personFile(person), f)
}

// peopleOf returns the members with the keys of "inForce", and with the computers that a full key of "inCheckout" has added.
func peopleOf(inForce, inCheckout *teamlist.InForce) (people []Person) {
	for _, m := range inForce.Head.Members {
		person := Person{Name: m.Name, Admin: m.Admin}
		for _, key := range inForce.Keys {
			if key.Comment == m.Name {
				person.Keys = append(person.Keys, Key{Fingerprint: key.Fingerprint, Line: key.Line(), Limited: key.Kind() != wire.SignerFull, AddedWith: key.AddedWith})
			}
		}
		added := slices.SortedStableFunc(slices.Values(inCheckout.Added), func(a, b teamlist.Added) int { return a.At.Compare(b.At) })
		for _, a := range added {
			signer, _ := teamlist.FindKey(inCheckout.Keys, a.Signer)
			if a.Kind == teamlist.KindComputer && signer.Comment == m.Name && signer.Kind() == wire.SignerFull && !slices.Contains(person.Readers, a.Key) {
				person.Readers = append(person.Readers, a.Key)
			}
		}
		person.Readers = person.Readers[max(0, len(person.Readers)-maxComputers):]
		people = append(people, person)
	}
	return people
}

// identifyChain describes the list that the pin confirms. Without such a list, it describes the latest list of the first
// team in the directory.
func identifyChain(dir, pin string) (Origin, bool) {
	r := &reader{dir: dir, previous: &Accepted{}, next: &Accepted{}}
	lists := r.readChainLists(&View{Anchor: pin}).files
	s := pinnedList(lists, pin)
	for i := 0; s == nil && i < len(lists); i++ {
		if chain, _ := chainOf(lists[i].Digest(), lists); chain != nil {
			s = lastBeforeFork(chain, chain.First())
		}
	}
	if s == nil {
		return Origin{}, false
	}
	signer, _ := teamlist.FindKey(s.Keys(), s.Signer)
	return Origin{Team: s.Team, Admin: signer.Comment, Fingerprint: s.Signer, Pin: s.Digest}, true
}
