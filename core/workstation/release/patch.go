package release

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/depot/filearchive"
	"fleet.example/fleet/core/depot/patch"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/phrase"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/batch"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/release/planner"
)

// Patches only save bandwidth: a machine can always download the whole archive, and it verifies the result of each
// patch. A failure to make a patch therefore never fails a command.

// patchSources describes the files that a delivery's machines already have, from which patches can start.
type patchSources struct {
	installedFiles  []planner.InstalledFiles
	archiveByDigest map[string]*depot.ShelfArchive // by their digests
	notes           []string                       // for the plan
}

func (s *sender) planPatchSources(r *history.Release, ready *preparedDelivery) patchSources {
	v := ready.Version
	if v.FilesRevision == 0 {
		return patchSources{}
	}

	plan := s.findInstalledFiles(r, ready.Delivery, ready.batchPlan)
	var target depot.ShelfArchive
	if v.OpenedBody.Files != nil {
		target = *v.OpenedBody.Files
	} else if measured, err := filearchive.Measure(s.draftFiles.Paths()); err == nil {
		target.ArchiveSHA256 = v.OpenedBody.Work.FilesSHA256
		target.SizeBytes = measured.ContentBytes
	}

	useful := append([]string{target.ArchiveSHA256}, patchBaseDigests(v.OpenedBody.Patches())...)
	if ready.request.Jobs[0].ReuseFiles != nil {
		useful = append(useful, planner.ChoosePatchBases(useful, plan.installedFiles)...)
	}
	if ready.Action() == planner.ActionInstall {
		plan.notes = planner.FullDownloadNotes(target.SizeBytes, useful, plan.installedFiles)
	}
	if len(plan.notes) > 0 && slices.ContainsFunc(plan.installedFiles, planner.InstalledFiles.HasUnreadableBase) {
		plan.notes = append(plan.notes, s.allowPatchesFlagHint(r)...)
	}

	return plan
}

// allowPatchesFlagHint returns a note for a job that lacks --allow-patches, or nothing.
func (s *sender) allowPatchesFlagHint(r *history.Release) []string {
	own, err := s.shelf.SigningKey(r)
	if err != nil || !own.HasAllowlist() || signerfile.MayMakeReleasePatches(own.Signer) {
		return nil
	}
	grant := printable.ShellCommand("fleet", "team", "add", own.Comment, "--keep-limits", "--allow-patches")
	return []string{"to let this job make patches from the versions that others publish from now on, an administrator can run: " + grant}
}

func patchBaseDigests(patches []*depot.ShelfPatch) (bases []string) {
	for _, p := range patches {
		bases = append(bases, p.BaseSHA256)
	}
	return bases
}

func (s *sender) findInstalledFiles(r *history.Release, d *planner.Delivery, orders *batch.Plan) patchSources {
	found := patchSources{archiveByDigest: map[string]*depot.ShelfArchive{}}
	installed := map[string]int64{}
	for _, m := range d.Machines {
		installed[m.ID] = m.InstalledVersion(r.Name).Number
	}

	digests := map[int64]string{}
	for _, number := range slices.Compact(slices.Sorted(maps.Values(installed))) {
		v := r.Revision(number)
		if v == nil || v.FilesRevision == 0 {
			continue
		}
		if files := s.shelf.ReadableFiles(r, v); files != nil {
			digests[number] = files.ArchiveSHA256
			found.archiveByDigest[files.ArchiveSHA256] = files
		}
	}

	for _, po := range orders.Pending {
		if number := installed[po.ID]; po.Err == nil {
			found.installedFiles = append(found.installedFiles, planner.InstalledFiles{MachineName: po.DisplayName(), VersionNumber: number,
				ArchiveDigest: digests[number]})
		}
	}

	return found
}

// makeAndAttachPatches makes the patches that update the machines' installed files to a new version or promotion, and adds them
// to its body.
func (s *sender) makeAndAttachPatches(ctx context.Context, r *history.Release, ready *preparedDelivery) {
	ready.patchesAttempted = true
	v := ready.Version
	work := v.OpenedBody
	if work.Files == nil || work.Files.SizeBytes < planner.MinPatchableSize {
		return
	}

	machines := ready.patchSources.installedFiles
	patches := work.Patches() // a promotion keeps those of its version
	covered := append(patchBaseDigests(patches), work.Files.ArchiveSHA256)
	bases := planner.ChoosePatchBases(covered, machines)
	if !slices.Contains(covered, "") && planner.WantsBaselessPatch(work.Files, slices.Concat(covered, bases), machines) {
		bases = append(bases, "")
	}

	maker := patchMaker{sender: s, release: r, delivery: ready, targetArchive: work.Files, uploadShelf: s.shelf.Store}
	patches = append(patches, maker.makeAndUploadAll(ctx, history.FilesObjectPrefix(v.Release, v.Number)+history.PatchMarker, bases)...)
	planner.SortPatches(patches, planner.ChoosePatchBases([]string{work.Files.ArchiveSHA256}, machines))
	if len(patches) > 0 {
		work.FirstPatch, work.MorePatches = patches[0], patches[1:]
	}
}

// rollbackPatchTimeout limits how long making patches can delay a rollback.
const rollbackPatchTimeout = 30 * time.Second

// reuseFilesFunc returns batch.Job.ReuseFiles for a delivery. It returns nil if the version has no files, or if a job must upload
// them again.
func (s *sender) reuseFilesFunc(r *history.Release, ready *preparedDelivery) func(context.Context, depot.Reservation) (*wire.OrderFiles, error) {
	v := ready.Version
	if v.FilesRevision == 0 {
		return nil
	}

	var uploaded *depot.ShelfArchive
	if ready.UsesJobsOwnFiles {
		uploaded = s.shelf.FilesUploadedByThisKey(r, v)
		if uploaded == nil || uploaded.ArchiveSHA256 != v.OpenedBody.Work.FilesSHA256 {
			return nil
		}
	}

	return func(ctx context.Context, reservation depot.Reservation) (*wire.OrderFiles, error) {
		files := cmp.Or(uploaded, v.OpenedBody.Files) // a new version has its files only after the upload
		patches := v.OpenedBody.Patches()
		if !ready.patchesAttempted && files.SizeBytes >= planner.MinPatchableSize {
			patches = s.makeMissingPatches(ctx, r, ready, files, reservation.Until())
		}
		return files.UploadIndex(ctx, s.shelf.Store, reservation, s.client.Depot.Route, patches)
	}
}

// makeMissingPatches returns a stored version's patches, plus new ones for machines that none of them fits. The
// version's document cannot change, so only these orders refer to the new patches, and the depot deletes them at
// "until".
//
// The new patches do not use history.FilesObjectPrefix. A job would take such objects for its own version's files and try to
// prune them, which the depot would refuse.
func (s *sender) makeMissingPatches(ctx context.Context, r *history.Release, ready *preparedDelivery,
	files *depot.ShelfArchive, until time.Time) []*depot.ShelfPatch {
	if s.client.UrgentDepotUse {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, rollbackPatchTimeout)
		defer cancel()
	}

	machines := ready.patchSources.installedFiles
	patches := ready.Version.OpenedBody.Patches()
	bases := planner.ChoosePatchBases(append(patchBaseDigests(patches), files.ArchiveSHA256), machines)
	maker := patchMaker{sender: s, release: r, delivery: ready, targetArchive: files, uploadShelf: expiringShelf{s.shelf.Store, until}}
	patches = append(patches, maker.makeAndUploadAll(ctx, history.ShelfPrefix+r.Name+"/"+history.PatchMarker+strings.ToLower(rand.Text())+"-", bases)...)
	planner.SortPatches(patches, planner.ChoosePatchBases([]string{files.ArchiveSHA256}, machines))
	return patches
}

// expiringShelf stores every object until a fixed time.
type expiringShelf struct {
	depot.Shelf
	expiresAt time.Time
}

func (s expiringShelf) Put(ctx context.Context, reservation depot.Reservation, name string, data []byte, _ time.Time) error {
	return s.Shelf.Put(ctx, reservation, name, data, s.expiresAt)
}

func (s *sender) reportPatchFailure(ready *preparedDelivery, base string, size int64, cause error) {
	var names []string
	for _, m := range ready.patchSources.installedFiles {
		if m.ArchiveDigest == base {
			names = append(names, m.MachineName)
		}
	}

	why := "cannot make a patch: " + cause.Error()
	if errors.Is(cause, patch.ErrTooDifferent) {
		why = cause.Error() + "; either most of the content is new, or the files are compressed"
	}

	note := s.client.Progress.Notef
	if ready.Version.MarkedAsRollback { // most machines still have the files of their previous version
		note = s.client.Progress.Verbosef
	}
	note("fleet: %s must download all of %s (%s): %s", phrase.JoinNamesTruncated(names), ready.Version.Mark(), phrase.DecimalSize(size), why)
}

// patchMaker makes the patches that lead to one archive.
type patchMaker struct {
	*sender
	release       *history.Release
	delivery      *preparedDelivery
	targetArchive *depot.ShelfArchive
	uploadShelf   depot.Shelf

	scratch       scratchFiles
	targetContent *io.SectionReader // nil before the first patch
}

// makeAndUploadAll stores a patch from each base, under names that begin with the prefix. It reports and skips those that fail.
func (m *patchMaker) makeAndUploadAll(ctx context.Context, prefix string, bases []string) (patches []*depot.ShelfPatch) {
	defer m.scratch.close()
	for i, base := range bases {
		switch made, err := m.makeAndUpload(ctx, fmt.Sprintf("%s%d-", prefix, i), base); {
		case err == nil:
			patches = append(patches, made)
		case base != "" && ctx.Err() == nil:
			m.reportPatchFailure(m.delivery, base, m.targetArchive.SizeBytes, err)
		}
	}
	return patches
}

func (m *patchMaker) makeAndUpload(ctx context.Context, prefix, base string) (_ *depot.ShelfPatch, err error) {
	if m.targetContent == nil {
		if m.targetContent, err = m.copyArchiveToScratch(ctx, &m.scratch, m.targetArchive); err != nil {
			return nil, err
		}
	}

	var scratch scratchFiles
	defer scratch.close()

	from := io.NewSectionReader(strings.NewReader(""), 0, 0)
	if base != "" {
		if from, err = m.copyArchiveToScratch(ctx, &scratch, m.delivery.patchSources.archiveByDigest[base]); err != nil {
			return nil, err
		}
	}

	made, err := scratch.createAndFill(func(w io.Writer) error { return patch.Make(ctx, w, from, m.targetContent) })
	if err != nil {
		return nil, err
	}

	reservation, err := m.shelf.Reserve(ctx)
	if err != nil {
		return nil, err
	}

	kept, err := depot.UploadArchive(ctx, m.uploadShelf, reservation, prefix, made)
	if err != nil {
		return nil, errors.Join(err, m.deleteFailedUpload(ctx, m.release, kept))
	}

	return &depot.ShelfPatch{ShelfArchive: *kept, BaseSHA256: base}, nil
}

// copyArchiveToScratch copies an archive to a scratch file. It tries the user's local files or the cache first, and then the
// depot.
func (m *patchMaker) copyArchiveToScratch(ctx context.Context, scratch *scratchFiles, files *depot.ShelfArchive) (*io.SectionReader, error) {
	nearby := files.Open(ctx, m.shelf.CachingShelf())
	if m.delivery.FilesFromCommandLine && files == m.targetArchive {
		local, done := batch.StreamArchive(m.draftFiles)
		defer done()
		nearby = local
	}
	if archive, err := scratch.copyAndVerifyArchive(nearby, files); err == nil {
		return archive, nil
	}
	return scratch.copyAndVerifyArchive(files.Open(ctx, m.shelf.Store), files)
}

// scratchFiles holds temporary files that are unlinked as soon as they are created, so that a killed command leaves no
// content behind.
type scratchFiles []*os.File

func (s *scratchFiles) createAndFill(fill func(io.Writer) error) (*io.SectionReader, error) {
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

func (s *scratchFiles) copyAndVerifyArchive(archive io.Reader, want *depot.ShelfArchive) (*io.SectionReader, error) {
	return s.createAndFill(func(w io.Writer) error {
		hash := sha256.New()
		_, err := io.Copy(io.MultiWriter(w, hash), io.LimitReader(archive, depot.MaxStoredArchiveBytes))
		if err == nil && hex.EncodeToString(hash.Sum(nil)) != want.ArchiveSHA256 {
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
