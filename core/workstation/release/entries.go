package release

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/order"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/fanout"
	"fleet.example/fleet/core/workstation/view"
)

// entry is what one machine gets of --each.
type entry struct {
	Archive []byte `json:"archive"`
	Digest  string `json:"digest"` // random, because a job sees it
}

// entrySet has the entries that the versions from one number on share. It reads them when they are needed.
type entrySet struct {
	book    *Book
	release *Release
	setID

	entries map[string]entry           // by the name of the machine; nil until they are read
	copies  map[string]*wire.OrderEach // by copyTag; likewise
	recent  map[string]*wire.OrderEach // the copies that are younger than oneTimeFor
	// The next two have what the depot does not have yet.
	newEntries map[string]entry
	newCopies  map[string]*wire.OrderEach
}

// entriesOf returns nil for a version without --each.
func (b *Book) entriesOf(v *Version) *entrySet {
	r := v.release
	if v.Entries != 0 && r.sets[v.setID] == nil {
		r.sets[v.setID] = &entrySet{book: b, release: r, setID: v.setID,
			newEntries: map[string]entry{}, newCopies: map[string]*wire.OrderEach{}}
	}
	return r.sets[v.setID]
}

// copyTag names the copy for a machine. It tells nothing to somebody who lacks the address.
func copyTag(address order.Address, name string) string {
	sum := sha256.Sum256([]byte(address.String() + "\x00" + name))
	return hex.EncodeToString(sum[:16])
}

// oneTimeFor is how long a job passes on a copy for the address of an admission. A machine can read it for 31 days after it
// has joined, and an order usually waits for at most seven.
const oneTimeFor = 24 * 24 * time.Hour

// counting returns the documents of one kind whose names show a key that may add entries.
func (s *entrySet) counting(kind string) []object {
	return slices.DeleteFunc(s.release.objects(kind, s.Entries), func(o object) bool { return !s.accepts(s.book.signerOf(o)) })
}

func (s *entrySet) accepts(signer string) bool {
	name := s.release.Name
	return s.book.trustOf(signer, name) == full || signer == s.EntriesBy && s.book.mayAddEntries(signer, name)
}

func (s *entrySet) readCopies(ctx context.Context) error {
	if s.copies != nil {
		return nil
	}
	docs, err := read[copiesDoc](ctx, s.book, s.counting(kindCopies))
	if err != nil {
		return err
	}
	s.copies = map[string]*wire.OrderEach{}
	s.recent = map[string]*wire.OrderEach{}
	for _, d := range docs {
		if !s.accepts(d.signer) {
			continue
		}
		maps.Copy(s.copies, d.doc.Copies)
		if s.book.now().Sub(d.doc.At) < oneTimeFor {
			maps.Copy(s.recent, d.doc.Copies)
		}
	}
	return nil
}

func (s *entrySet) readEntries(ctx context.Context) error {
	if s.entries != nil {
		return nil
	}
	docs, err := read[entriesDoc](ctx, s.book, s.counting(kindEntries))
	if err != nil {
		return err
	}
	slices.SortFunc(docs, func(x, y signedDoc[entriesDoc]) int { return y.doc.At.Compare(x.doc.At) })
	entries := map[string]entry{}
	for _, d := range docs {
		if !s.accepts(d.signer) {
			continue
		}
		part, err := unseal[map[string]entry](s.book, d.doc.Sealed)
		if err != nil {
			return err
		}
		maps.Copy(entries, part)
	}
	s.entries = entries
	return nil
}

// maxEntriesBytes limits the archives of one set together.
const maxEntriesBytes = 64 << 20

// add is addMissing, but returns an error if the directory has another entry for a machine than the set.
func (s *entrySet) add(ctx context.Context, dir batch.EachDir) error {
	changed, err := s.addMissing(ctx, dir)
	if len(changed) > 0 {
		return fault.New(fault.Refused, codeDiffers, "the version has other entries for %s, and an entry never changes", view.Names(changed)).
			WithHint("to change them, publish a new version; to add the others, leave these out of the directory")
	}
	if err == nil {
		s.noteUnknown()
	}
	return err
}

// noteUnknown names the new entries for which the team has no machine, because they can be stray or misnamed files.
func (s *entrySet) noteUnknown() {
	unknown := maps.Clone(s.newEntries)
	for _, m := range s.book.machines {
		delete(unknown, m.Name)
	}
	if len(unknown) > 0 && !s.book.call.WantsJSON() {
		s.book.call.Notef("fleet: these entries wait for machines with their names: %s", view.Names(slices.SortedFunc(maps.Keys(unknown), nameset.Compare)))
	}
}

// addMissing takes up the entries of a directory that the set lacks, also those for machines that do not exist yet.
func (s *entrySet) addMissing(ctx context.Context, dir batch.EachDir) (changed []string, _ error) {
	if err := s.readEntries(ctx); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(string(dir))
	if err != nil {
		return nil, fault.Usagef("cannot use --each: %w", err)
	}
	size := 0
	for _, file := range files {
		name := file.Name()
		if wire.CheckName(name) != nil { // such as .git
			continue
		}
		archive, err := dir.Archive(name, s.EachName)
		if err != nil {
			return nil, err
		}
		if size += len(archive); size > maxEntriesBytes {
			return nil, fault.Usagef("the entries in %s are larger than %d MiB together", string(dir), maxEntriesBytes>>20)
		}
		if known, has := s.entries[name]; !has {
			s.entries[name] = entry{archive, rand.Text()}
			s.newEntries[name] = s.entries[name]
		} else if !bytes.Equal(known.Archive, archive) {
			changed = append(changed, name)
		}
	}
	return changed, nil
}

// source returns the entries for orders. It seals a copy if the depot has none, which store() then adds.
func (s *entrySet) source(ctx context.Context) batch.EachSource {
	return func(to batch.EachReceiver) (*wire.OrderEach, error) {
		if err := s.readCopies(ctx); err != nil {
			return nil, err
		}
		tag := copyTag(to.Address, to.Name)
		if each := s.copies[tag]; each != nil && each.Name == s.EachName {
			return each, nil
		}
		if to.Unjoined != nil {
			return nil, to.Unjoined
		}
		err := s.readEntries(ctx)
		if errors.Is(err, errNoTeamKey) {
			return s.ofAdmission(to)
		}
		if err != nil {
			return nil, err
		}
		e, has := s.entries[to.Name]
		if !has {
			return nil, fault.New(fault.NotFound, batch.CodeNoEntry, "no order, because %s has no entry with the machine's name", s.release.Name).
				WithHint("to add it: fleet release sync %s --each DIR", s.release.Name)
		}
		each, err := batch.SealEach(s.EachName, e.Archive, e.Digest, to.Address)
		if err != nil {
			return nil, err
		}
		s.copies[tag], s.newCopies[tag] = each, each
		return each, nil
	}
}

// ofAdmission returns the copy that a member has sealed before the machine joined. It is all that a job can pass on.
func (s *entrySet) ofAdmission(to batch.EachReceiver) (*wire.OrderEach, error) {
	tag := copyTag(to.OneTime, to.Name)
	if each := s.recent[tag]; each != nil && each.Name == s.EachName {
		return each, nil
	}
	if s.copies[tag] != nil && s.recent[tag] == nil {
		return nil, fault.New(fault.NotFound, batch.CodeNoEntry, "no order, because the entry of %s was sealed for the machine's admission more than %d days ago",
			s.release.Name, oneTimeFor/(24*time.Hour)).WithHint("a full member seals it for the machine itself with: fleet release sync")
	}
	return nil, fault.New(fault.NotFound, batch.CodeNoEntry, "no order, because nobody has sealed an entry of %s for the machine", s.release.Name).
		WithHint("a full member does that with: fleet release sync")
}

// sealFor makes the copies that a job needs for these machines, as far as they may have an entry.
func (s *entrySet) sealFor(ctx context.Context, machines []*machine) error {
	p := s.book.client.Plane
	source := s.source(ctx)
	for _, m := range machines {
		known, err := p.Address(m.ID)
		if err == nil && known.Value == "" && m.report.Admission == nil && s.book.client.OpenAdmitted(ctx, m.ID) == nil { // it has just joined
			known, err = p.Address(m.ID)
		}
		if err != nil {
			return err
		}
		address, err := order.ParseAddress(known.Value)
		if err != nil {
			continue
		}
		to, err := batch.ReceiverOf(p, fanout.Machine{ID: m.ID, Name: m.Name}, address, false)
		if err != nil {
			continue
		}
		if _, err := source(to); err != nil && fault.Of(err).Code != batch.CodeNoEntry && fault.Of(err).Code != batch.CodeWithheld {
			return err
		}
	}
	return nil
}

// store writes the new entries and copies. s may be nil.
func (s *entrySet) store(ctx context.Context) error {
	if s == nil {
		return nil
	}
	b, r := s.book, s.release
	for _, part := range inParts(s.newEntries, func(e entry) int { return len(e.Archive) }) {
		sealed, err := seal(b, part)
		if err != nil {
			return err
		}
		if err := write(ctx, b, r, entriesDoc{b.header(kindEntries, r.Name, s.Entries), b.now().UTC(), sealed}, "the entries of "+r.Name); err != nil {
			return err
		}
	}
	clear(s.newEntries)
	for _, part := range inParts(s.newCopies, func(e *wire.OrderEach) int { return len(e.Sealed) }) {
		if err := write(ctx, b, r, copiesDoc{b.header(kindCopies, r.Name, s.Entries), b.now().UTC(), part}, "the machines' copies of the entries of "+r.Name); err != nil {
			return err
		}
	}
	clear(s.newCopies)
	return nil
}

// partBytes is the size from which a document takes no further entry. Encoded twice, it still fits into an object.
const partBytes = 3 << 20

func inParts[T entry | *wire.OrderEach](all map[string]T, size func(T) int) (parts []map[string]T) {
	room := 0
	for key, value := range all {
		if room <= 0 {
			parts = append(parts, map[string]T{})
			room = partBytes
		}
		parts[len(parts)-1][key] = value
		room -= len(key) + size(value)
	}
	return parts
}
