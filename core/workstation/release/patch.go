package release

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/depot/patch"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// A patch is only a shortcut. No failure in this file fails a command, and a machine verifies the result of each patch.

// downloads says what the machines of a delivery can start from.
type downloads struct {
	machines []planner.Holding
	archives map[string]*depot.KeptFiles // by their digests
	notes    []string                    // for the plan
}

func (s *sender) planDownloads(r *history.Release, d *planner.Delivery, orders *batch.Plan) downloads {
	v := d.Version
	if v.Files == 0 {
		return downloads{}
	}
	plan := s.findHoldings(r, d, orders)
	var target depot.KeptFiles
	if v.Content.Files != nil {
		target = *v.Content.Files
	} else if survey, err := filearchive.Measure(s.draftFiles.Paths()); err == nil {
		target.SizeBytes = survey.Bytes
	}
	useful := []string{target.SHA256}
	for _, p := range v.Content.Patches() {
		useful = append(useful, p.Base)
	}
	if isNew := r.Revision(v.Number) == nil; isNew { // it gets patches, or is a rollback to files that the machines keep
		useful = append(useful, planner.PatchBases(target.SHA256, plan.machines)...)
	}
	if d.Action() == planner.Installs {
		plan.notes = planner.WholeDownloadNotes(target.SizeBytes, useful, plan.machines)
	}
	return plan
}

func (s *sender) findHoldings(r *history.Release, d *planner.Delivery, orders *batch.Plan) downloads {
	found := downloads{archives: map[string]*depot.KeptFiles{}}
	installed := map[string]int64{}
	for _, m := range d.Machines {
		installed[m.ID] = m.Installed(r.Name).Number
	}
	digests := map[int64]string{}
	for _, number := range slices.Compact(slices.Sorted(maps.Values(installed))) {
		v := r.Revision(number)
		if v == nil || v.Files == 0 {
			continue
		}
		if files := s.shelf.ReadableFiles(r, v); files != nil {
			digests[number] = files.SHA256
			found.archives[files.SHA256] = files
		}
	}
	for _, a := range orders.Addressees {
		if number := installed[a.ID]; a.Err == nil {
			oldAgent := a.Lacks(wire.FeatureWeekdays) // both came with the same release
			found.machines = append(found.machines, planner.Holding{Machine: a.Label(), Number: number, Files: digests[number], OldAgent: oldAgent})
		}
	}
	return found
}

// addPatches gives a new version or promotion the patches from what its machines have.
func (s *sender) addPatches(ctx context.Context, r *history.Release, ready *prepared) {
	work := ready.Version.Content
	if work.Files == nil || work.Files.SizeBytes < planner.MinPatched {
		return
	}
	maker := patchMaker{sender: s, release: r, ready: ready}
	defer maker.scratch.close()
	patches := work.Patches() // a promotion keeps those of its version
	bases := planner.PatchBases(work.Files.SHA256, ready.downloads.machines)
	if planner.WantsPatchFromNothing(work.Files, bases, ready.downloads.machines) {
		bases = append(bases, "")
	}
	for i, base := range bases {
		if slices.ContainsFunc(patches, func(p *depot.KeptPatch) bool { return p.Base == base }) {
			continue
		}
		switch made, err := maker.store(ctx, i, base); {
		case err == nil:
			patches = append(patches, made)
		case base != "" && ctx.Err() == nil:
			s.noteNoPatch(ready, base, err)
		}
	}
	planner.SortPatches(patches, bases)
	if len(patches) > 0 {
		work.Patch, work.MorePatches = patches[0], patches[1:]
	}
}

func (s *sender) noteNoPatch(ready *prepared, base string, cause error) {
	var names []string
	for _, m := range ready.downloads.machines {
		if m.Files == base {
			names = append(names, m.Machine)
		}
	}
	why := "fleet cannot make a patch: " + cause.Error()
	if errors.Is(cause, patch.ErrTooDifferent) {
		why = cause.Error() + "; patches need uncompressed files"
	}
	s.client.Progress.Notef("fleet: %s must download all of %s (%s), because %s", phrase.Names(names), ready.Version.Mark(),
		phrase.DecimalSize(ready.Version.Content.Files.SizeBytes), why)
}

// patchMaker makes the patches of one revision.
type patchMaker struct {
	*sender
	release *history.Release
	ready   *prepared
	scratch scratchFiles
	target  *io.SectionReader // nil before the first patch
}

func (m *patchMaker) store(ctx context.Context, number int, base string) (_ *depot.KeptPatch, err error) {
	v := m.ready.Version
	if m.target == nil {
		if m.target, err = m.copyFiles(ctx, &m.scratch, v.Content.Files); err != nil {
			return nil, err
		}
	}
	var scratch scratchFiles
	defer scratch.close()
	from := io.NewSectionReader(strings.NewReader(""), 0, 0)
	if base != "" {
		if from, err = m.copyFiles(ctx, &scratch, m.ready.downloads.archives[base]); err != nil {
			return nil, err
		}
	}
	made, err := scratch.write(func(w io.Writer) error { return patch.Make(ctx, w, from, m.target) })
	if err != nil {
		return nil, err
	}
	room, err := m.shelf.Room(ctx)
	if err != nil {
		return nil, err
	}
	prefix := fmt.Sprintf("%s%s%d-", history.FilesPrefix(v.Release, v.Number), history.PatchPiece, number)
	kept, err := depot.KeepFiles(ctx, m.shelf.Store, room, prefix, made)
	if err != nil {
		return nil, errors.Join(err, m.dropFiles(ctx, m.release, kept))
	}
	return &depot.KeptPatch{KeptFiles: *kept, Base: base}, nil
}

// copyFiles takes an archive from the person's files or the cache, and otherwise from the depot.
func (m *patchMaker) copyFiles(ctx context.Context, scratch *scratchFiles, files *depot.KeptFiles) (*io.SectionReader, error) {
	nearby := files.Open(ctx, m.shelf.CachedFiles())
	if m.ready.FromDraft && files == m.ready.Version.Content.Files {
		local, done := batch.Archive(m.draftFiles)
		defer done()
		nearby = local
	}
	if archive, err := scratch.copyArchive(nearby, files); err == nil {
		return archive, nil
	}
	return scratch.copyArchive(files.Open(ctx, m.shelf.Store), files)
}

// scratchFiles are temporary files without names, so that a killed command leaves no content behind.
type scratchFiles []*os.File

func (s *scratchFiles) write(fill func(io.Writer) error) (*io.SectionReader, error) {
	file, err := os.CreateTemp("", "fleet-patch-")
	if err != nil {
		return nil, err
	}
	*s = append(*s, file)
	if err := os.Remove(file.Name()); err != nil {
		return nil, err
	}
	if err := fill(file); err != nil {
		return nil, err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	return io.NewSectionReader(file, 0, size), err
}

func (s *scratchFiles) copyArchive(archive io.Reader, want *depot.KeptFiles) (*io.SectionReader, error) {
	return s.write(func(w io.Writer) error {
		hash := sha256.New()
		_, err := io.Copy(io.MultiWriter(w, hash), io.LimitReader(archive, depot.FilesLimit))
		if err == nil && hex.EncodeToString(hash.Sum(nil)) != want.SHA256 {
			return errors.New("the files have changed since they were uploaded")
		}
		return err
	})
}

func (s *scratchFiles) close() {
	for _, file := range *s {
		file.Close()
	}
}
