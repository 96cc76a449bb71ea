package release

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/patch"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// A patch is only a shortcut. No failure in this file fails a command, and a machine verifies the result of each patch.

// minPatched is the size from which an archive is worth a patch, in bytes.
const minPatched = 64 << 10

// mostInstalled returns a version with the files that most of the machines have, or nil. In a tie, the later files win.
func mostInstalled(r *history.Release, machines []*history.Machine) (most *history.Revision) {
	counts := map[int64]int{}
	for _, m := range machines {
		v := r.Revision(m.Installed(r.Name).Number)
		if v == nil || v.Files == 0 {
			continue
		}
		counts[v.Files]++
		if most == nil || cmp.Or(cmp.Compare(counts[v.Files], counts[most.Files]), cmp.Compare(v.Files, most.Files)) > 0 {
			most = v
		}
	}
	return most
}

// addPatch gives a new version or promotion the patch from what most of its machines have.
func (s *sender) addPatch(ctx context.Context, r *history.Release, d *planner.Delivery) {
	v := d.Version
	installed := mostInstalled(r, d.Machines)
	if installed == nil || v.Content.Files == nil || v.Content.Files.SizeBytes < minPatched {
		return
	}
	base := s.shelf.ReadableFiles(r, installed)
	if base == nil {
		s.client.Progress.Notef("fleet: machines download all of %s, because this job cannot read the files of %s", v.Mark(), installed.Mark())
		return
	}
	hasPatch := v.Content.Patch != nil && v.Content.Patch.Base == base.SHA256
	if hasPatch || base.SHA256 == v.Content.Files.SHA256 {
		return
	}
	switch err := s.storePatch(ctx, r, d, base); {
	case errors.Is(err, patch.ErrTooDifferent):
		s.client.Progress.Notef("fleet: machines download all of %s, because %v; patches need uncompressed files that keep their paths", v.Mark(), err)
	case err != nil && ctx.Err() == nil:
		s.client.Progress.Notef("fleet: machines download all of %s: cannot make a patch: %v", v.Mark(), err)
	}
}

func (s *sender) storePatch(ctx context.Context, r *history.Release, d *planner.Delivery, base *depot.KeptFiles) error {
	v := d.Version
	var scratch scratchFiles
	defer scratch.close()
	from, err := scratch.copyArchive(base.Open(ctx, s.shelf.Store), base)
	if err != nil {
		return err
	}
	target := v.Content.Files.Open(ctx, s.shelf.Store)
	if d.FromDraft {
		local, done := batch.Archive(s.draftFiles)
		defer done()
		target = local
	}
	to, err := scratch.copyArchive(target, v.Content.Files)
	if err != nil {
		return err
	}
	made, err := scratch.write(func(w io.Writer) error { return patch.Make(ctx, w, from, to) })
	if err != nil {
		return err
	}
	room, err := s.shelf.Room(ctx)
	if err != nil {
		return err
	}
	kept, err := depot.KeepFiles(ctx, s.shelf.Store, room, history.FilesPrefix(v.Release, v.Number)+history.PatchPiece, made)
	if err != nil {
		return errors.Join(err, s.dropFiles(ctx, r, kept))
	}
	v.Content.Patch = &depot.KeptPatch{KeptFiles: *kept, Base: base.SHA256}
	return nil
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
			return errors.New("the files have changed since their upload")
		}
		return err
	})
}

func (s *scratchFiles) close() {
	for _, file := range *s {
		file.Close()
	}
}
