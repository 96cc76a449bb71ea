package release

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/patch"
	"fleet.example/fleet/core/workstation/batch"
)

// A patch is only a shortcut. No failure in this file fails a command, and a machine verifies the result of each patch.

const (
	// minPatched is the size from which an archive is worth a patch, in bytes.
	minPatched = 64 << 10
	// patchPiece precedes the number of a piece. A patch has kindFiles, so that released programs remove it too.
	patchPiece = "patch-"
)

func (o object) isPatch() bool {
	return o.kind == kindFiles && strings.HasPrefix(o.name, filesPrefix(o.release, o.number)+patchPiece)
}

// sealOwnFiles returns versionDoc.OwnFiles. For a job with an invitation, the depot key is that of the invitation.
func (s *shelf) sealOwnFiles(files *depot.KeptFiles) ([]byte, error) {
	text, err := json.Marshal(files)
	if err != nil {
		return nil, err
	}
	return depot.Seal([]string{s.client.Depot.Key.Reader()}, text)
}

// readableFiles returns the files of a version, or nil if this command cannot read them.
func (s *shelf) readableFiles(r *Release, v *Revision) (files *depot.KeptFiles) {
	if v.body != nil {
		return v.body.Files
	}
	uploader := r.revision(v.Files)
	if uploader == nil {
		return nil
	}
	text, err := s.client.Depot.Key.Open(uploader.OwnFiles)
	if err != nil || json.Unmarshal(text, &files) != nil {
		return nil
	}
	return files
}

// mostInstalled returns a version with the files that most of the machines have, or nil. In a tie, the later files win.
func (r *Release) mostInstalled(machines []*machine) (most *Revision) {
	counts := map[int64]int{}
	for _, m := range machines {
		v := r.revision(m.has(r.Name).Number)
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
func (s *sender) addPatch(ctx context.Context, r *Release, d *delivery) {
	v := d.version
	installed := r.mostInstalled(d.machines)
	if installed == nil || v.body.Files == nil || v.body.Files.SizeBytes < minPatched {
		return
	}
	base := s.shelf.readableFiles(r, installed)
	if base == nil {
		s.client.Progress.Notef("fleet: machines download all of %s, because this job cannot read the files of %s", v.Mark(), installed.Mark())
		return
	}
	hasPatch := v.body.Patch != nil && v.body.Patch.Base == base.SHA256
	if hasPatch || base.SHA256 == v.body.Files.SHA256 {
		return
	}
	switch err := s.storePatch(ctx, r, d, base); {
	case errors.Is(err, patch.ErrTooDifferent):
		s.client.Progress.Notef("fleet: machines download all of %s, because %v; patches need uncompressed files that keep their paths", v.Mark(), err)
	case err != nil && ctx.Err() == nil:
		s.client.Progress.Notef("fleet: machines download all of %s: cannot make a patch: %v", v.Mark(), err)
	}
}

func (s *sender) storePatch(ctx context.Context, r *Release, d *delivery, base *depot.KeptFiles) error {
	v := d.version
	var scratch scratchFiles
	defer scratch.close()
	from, err := scratch.copyArchive(base.Open(ctx, s.shelf.store), base)
	if err != nil {
		return err
	}
	target := v.body.Files.Open(ctx, s.shelf.store)
	if !d.files.Empty() {
		local, done := batch.Archive(d.files)
		defer done()
		target = local
	}
	to, err := scratch.copyArchive(target, v.body.Files)
	if err != nil {
		return err
	}
	made, err := scratch.write(func(w io.Writer) error { return patch.Make(ctx, w, from, to) })
	if err != nil {
		return err
	}
	room, err := s.shelf.room(ctx)
	if err != nil {
		return err
	}
	kept, err := depot.KeepFiles(ctx, s.shelf.store, room, filesPrefix(v.Release, v.Number)+patchPiece, made)
	if err != nil {
		return errors.Join(err, s.dropFiles(ctx, r, kept))
	}
	v.body.Patch = &depot.KeptPatch{KeptFiles: *kept, Base: base.SHA256}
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
