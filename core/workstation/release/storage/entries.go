package storage

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"os"
	"slices"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/nameset"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/batch/orderspec"
	"fleet.example/fleet/core/workstation/release/history"
)

// EntrySet is the set of per-machine files from one --each, which later versions can inherit. The files can be large,
// so they are read only when an order needs them.
type EntrySet struct {
	shelf   *Shelf
	release *history.Release
	now     time.Time
	history.EntrySetID

	ByName                map[string]history.Entry        // by the name of the machine, or by KEY=VALUE; nil until they are read
	copiesByTag           map[string]*wire.PerMachineFile // by copyTag; nil until they are read
	usableAdmissionCopies map[string]*wire.PerMachineFile // see history.CopiesDoc.AdmissionCopiesUsable
	// The next two fields hold what UploadNew has yet to write to the depot.
	EntriesToUpload map[string]history.Entry
	copiesToUpload  map[string]*wire.PerMachineFile
}

// NewEntrySet returns a handle to a set. It reads nothing yet.
func NewEntrySet(s *Shelf, r *history.Release, id history.EntrySetID, now time.Time) *EntrySet {
	return &EntrySet{shelf: s, release: r, now: now, EntrySetID: id,
		EntriesToUpload: map[string]history.Entry{}, copiesToUpload: map[string]*wire.PerMachineFile{}}
}

// copyTag returns the key under which a machine's copy of a per-machine file is stored. It is a hash, so it reveals
// nothing to someone who does not know the machine's audience and encryption key. It includes the file's name, so a
// copy for a label is found only while the machine has that label.
func copyTag(audienceKey orderformat.AudienceKey, name string) string {
	sum := sha256.Sum256([]byte(audienceKey.String() + "\x00" + name))
	return hex.EncodeToString(sum[:16])
}

// objectsOfTrustedSigners returns the set's documents of one kind whose names claim a signer that may add files to it. The
// caller still verifies the signatures.
func (s *EntrySet) objectsOfTrustedSigners(kind string) []history.Object {
	return slices.DeleteFunc(s.release.ObjectsOf(kind, s.EntriesRevision), func(o history.Object) bool {
		return !s.release.TrustsEntriesFrom(s.EntrySetID, s.release.Rights.ClaimedSignerOf(o))
	})
}

// ReadCopies downloads the copies that are encrypted for individual machines, unless it already has.
func (s *EntrySet) ReadCopies(ctx context.Context) error {
	if s.copiesByTag != nil {
		return nil
	}

	docs, err := readDocuments[history.CopiesDoc](ctx, s.shelf, s.objectsOfTrustedSigners(history.KindCopies))
	if err != nil {
		return err
	}

	s.copiesByTag = map[string]*wire.PerMachineFile{}
	s.usableAdmissionCopies = map[string]*wire.PerMachineFile{}
	for _, d := range docs {
		if !s.release.TrustsEntriesFrom(s.EntrySetID, d.Signer) {
			continue
		}
		maps.Copy(s.copiesByTag, d.Doc.SealedCopiesByTag)
		if d.Doc.AdmissionCopiesUsable(s.now) {
			maps.Copy(s.usableAdmissionCopies, d.Doc.SealedCopiesByTag)
		}
	}

	return nil
}

// ReadEntries downloads and decrypts the set into ByName, unless it already has. It needs the team key.
func (s *EntrySet) ReadEntries(ctx context.Context) error {
	if s.ByName != nil {
		return nil
	}

	docs, err := readDocuments[history.EntriesDoc](ctx, s.shelf, s.objectsOfTrustedSigners(history.KindEntries))
	if err != nil {
		return err
	}

	if begun := s.release.Revision(s.EntriesRevision); begun != nil && len(docs) < begun.EntryPartsCount {
		return fault.New(fault.Refused, history.CodeMissing, "the depot is missing per-machine files for %s", begun.Mark()).
			WithSteps(remedy.Fix("restore the depot, or publish a new version with --each"))
	}

	slices.SortFunc(docs, func(x, y history.SignedDoc[history.EntriesDoc]) int { return y.Doc.At.Compare(x.Doc.At) })
	entries := map[string]history.Entry{}
	for _, d := range docs {
		if !s.release.TrustsEntriesFrom(s.EntrySetID, d.Signer) {
			continue
		}
		part, err := unseal[map[string]history.Entry](s.shelf, d.Doc.SealedEntries)
		if err != nil {
			return err
		}
		maps.Copy(entries, part)
	}

	s.ByName = entries
	return nil
}

// maxEntriesBytes limits the total size of the per-machine files in one set.
const maxEntriesBytes = 64 << 20

// WarnUnmatched tells the user about new per-machine files that match no machine, because they may be stray or misnamed.
func (s *EntrySet) WarnUnmatched() {
	unknown := maps.Clone(s.EntriesToUpload)
	for _, m := range s.release.TeamMachines {
		delete(unknown, m.Name)
		for key, value := range m.Labels {
			delete(unknown, key+"="+value)
		}
	}
	if len(unknown) > 0 {
		s.shelf.Client.Progress.Notef("fleet: no machine has these names yet, so their per-machine files are kept for later: %s",
			phrase.JoinNamesTruncated(slices.SortedFunc(maps.Keys(unknown), nameset.CompareNatural)))
	}
}

// AddMissing adds the files in an --each directory that the set does not have yet, including those for machines that do
// not exist yet. It never replaces a file: those that differ from the stored ones are returned instead.
func (s *EntrySet) AddMissing(ctx context.Context, dir batch.EachDir) (changed map[string][]byte, _ error) {
	if err := s.ReadEntries(ctx); err != nil {
		return nil, err
	}

	files, err := os.ReadDir(string(dir))
	if err != nil {
		return nil, fault.Usagef("cannot use --each: %w", err)
	}

	size := 0
	changed = map[string][]byte{}
	for _, file := range files {
		name := file.Name()
		isClutter := orderspec.IsHiddenOrSystemFile(name) && s.release.MachineNamed(name) == nil
		if !orderspec.IsEntryName(name) || isClutter {
			continue
		}

		archive, err := dir.PackMachineFile(name, s.EachName)
		if err != nil && !s.release.HasMachineForEntry(name) {
			s.shelf.Client.Progress.Notef("fleet: skipping %s, which is not a valid machine name: %s", name, err)
			continue
		}
		if err != nil {
			return nil, err
		}

		if size += len(archive); size > maxEntriesBytes {
			return nil, fault.Usagef("the per-machine files in %s total more than %d MiB", string(dir), maxEntriesBytes>>20)
		}

		if known, has := s.ByName[name]; !has {
			s.ByName[name] = history.Entry{Archive: archive, RandomDigest: rand.Text()}
			s.EntriesToUpload[name] = s.ByName[name]
		} else if !orderspec.HaveSameFiles(known.Archive, archive) {
			changed[name] = archive
		}
	}

	return changed, nil
}

// SealedEntry returns a machine's per-machine file, encrypted for that machine, and the file's name. If the depot has
// no such copy, it makes one, which the next call of UploadNew uploads.
func (s *EntrySet) SealedEntry(ctx context.Context, to batch.EachReceiver) (each *wire.PerMachineFile, name string, err error) {
	if err := s.ReadCopies(ctx); err != nil {
		return nil, "", err
	}

	name, chosen, err := s.release.ChooseEntryCopy(history.CopySearch{
		Set:            s.EntrySetID,
		MachineName:    to.Name,
		Labels:         to.SignedLabels,
		UnjoinedErr:    to.UnjoinedErr,
		StoredCopyKind: func(name string) history.CopyKind { return s.storedCopyKind(to, name) },
		LoadEntries: func() (map[string]history.Entry, error) {
			err := s.ReadEntries(ctx)
			return s.ByName, err
		},
	})

	switch {
	case err != nil:
		return nil, "", err
	case chosen == history.CurrentKeyCopy:
		return s.copiesByTag[copyTag(to.AudienceKey, name)], name, nil
	case chosen == history.AdmissionCopy:
		return s.usableAdmissionCopies[copyTag(to.AdmissionAudienceKey, name)], name, nil
	}

	each, err = s.sealCopy(to.AudienceKey, name)
	return each, name, err
}

func (s *EntrySet) sealCopy(audienceKey orderformat.AudienceKey, name string) (*wire.PerMachineFile, error) {
	entry := s.ByName[name]
	each, err := batch.SealEach(s.EachName, entry.Archive, entry.RandomDigest, audienceKey)
	if err != nil {
		return nil, err
	}
	tag := copyTag(audienceKey, name)
	s.copiesByTag[tag] = each
	s.copiesToUpload[tag] = each
	return each, nil
}

// storedCopyKind reports what kind of copy of the named file the depot has for a machine.
func (s *EntrySet) storedCopyKind(to batch.EachReceiver, name string) history.CopyKind {
	fits := func(each *wire.PerMachineFile) bool { return each != nil && each.Name == s.EachName }
	if fits(s.copiesByTag[copyTag(to.AudienceKey, name)]) {
		return history.CurrentKeyCopy
	}
	switch tag := copyTag(to.AdmissionAudienceKey, name); {
	case fits(s.usableAdmissionCopies[tag]):
		return history.AdmissionCopy
	case fits(s.copiesByTag[tag]):
		return history.ExpiredCopy
	}
	return history.NoCopy
}

// IsSealedFor reports whether the named file was ever encrypted for a machine, with either its current encryption key
// or its admission's one-time key.
func (s *EntrySet) IsSealedFor(to batch.EachReceiver, name string) bool {
	return s.storedCopyKind(to, name) != history.NoCopy
}

// UploadNew uploads the per-machine files and copies that were added since the last call.
func (s *EntrySet) UploadNew(ctx context.Context) error {
	if len(s.EntriesToUpload) > 0 {
		if err := s.shelf.CheckMemberListCurrent(ctx); err != nil {
			return err
		}
	}

	r := s.release
	for _, part := range splitBySize(s.EntriesToUpload, func(e history.Entry) int { return len(e.Archive) }) {
		sealed, err := SealForTeam(s.shelf, part)
		if err != nil {
			return err
		}
		if err := SignAndStoreDocument(ctx, s.shelf, r, history.EntriesDoc{
			Header:        s.shelf.NewHeader(history.KindEntries, r.Name, s.EntriesRevision),
			At:            time.Now().UTC(),
			SealedEntries: sealed,
		}, "the per-machine files of "+r.Name); err != nil {
			return err
		}
	}

	clear(s.EntriesToUpload)
	for _, part := range splitBySize(s.copiesToUpload, func(e *wire.PerMachineFile) int { return len(e.SealedArchive) }) {
		if err := SignAndStoreDocument(ctx, s.shelf, r, history.CopiesDoc{
			Header:            s.shelf.NewHeader(history.KindCopies, r.Name, s.EntriesRevision),
			At:                time.Now().UTC(),
			SealedCopiesByTag: part,
		}, "the machines' copies of the per-machine files of "+r.Name); err != nil {
			return err
		}
	}

	clear(s.copiesToUpload)
	return nil
}

// partBytes is the size at which UploadNew starts a new document. It leaves enough room for the content to be
// base64-encoded twice and still fit in a depot object.
const partBytes = 3 << 20

func splitBySize[T history.Entry | *wire.PerMachineFile](all map[string]T, size func(T) int) (parts []map[string]T) {
	budget := 0
	for key, value := range all {
		if budget <= 0 {
			parts = append(parts, map[string]T{})
			budget = partBytes
		}
		parts[len(parts)-1][key] = value
		budget -= len(key) + size(value)
	}
	return parts
}
