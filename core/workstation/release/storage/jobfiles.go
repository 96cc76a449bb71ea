package storage

import (
	"encoding/json"
	"fmt"
	"slices"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/workstation/release/history"
	"fleet.example/fleet/core/workstation/team"
)

// SealFilesForJobs returns VersionDoc.OwnFilesSealedForJobs for a new version with files, or nil if no job may read them. It gives
// those jobs access only to the archive, which contains neither environment variables nor per-machine files (R53).
func (s *Shelf) SealFilesForJobs(r *history.Release, v *history.Revision) ([]byte, error) {
	readers, err := team.PatchReaderAgeKeys(s.Client.Dirs, s.Team, r.Name, r.Rights.Now)
	if err != nil { // this only costs the next version its patch
		s.Client.Progress.Notef("fleet: warning: cannot share the files of %s with jobs that have --allow-patches: %v", v.Mark(), err)
	}
	if r.TrustOf(v.Signer) != history.TrustFull { // the publishing job can read its own files, with the depot key from its invitation
		readers = append(readers, s.Client.Depot.DecryptionKey.PublicKey())
	}
	if len(readers) == 0 {
		return nil, nil
	}

	text, err := json.Marshal(v.OpenedBody.Files)
	if err != nil {
		return nil, err
	}

	return depot.Seal(slices.Compact(slices.Sorted(slices.Values(readers))), text)
}

// ReadableFiles returns the files of a version, or nil if this command cannot read them.
func (s *Shelf) ReadableFiles(r *history.Release, v *history.Revision) *depot.ShelfArchive {
	if v.OpenedBody != nil {
		return v.OpenedBody.Files
	}
	if files := s.decryptFilesForJob(v); files != nil {
		return files
	}
	return s.decryptFilesForJob(r.Revision(v.FilesRevision))
}

// FilesUploadedByThisKey returns the files that this job's key uploaded for a version, if the depot still has all of them.
func (s *Shelf) FilesUploadedByThisKey(r *history.Release, v *history.Revision) *depot.ShelfArchive {
	uploader := r.Revision(v.FilesRevision)
	own, err := s.SigningKey(r)
	if err != nil || uploader == nil || uploader.Signer != own.Fingerprint {
		return nil
	}

	files := s.decryptFilesForJob(uploader)
	if files == nil {
		return nil
	}

	for piece := range files.ObjectMACs {
		if _, isListed := s.listing[fmt.Sprint(files.Prefix, piece)]; !isListed {
			return nil
		}
	}

	return files
}

// decryptFilesForJob returns nil unless v exists and its OwnFilesSealedForJobs is encrypted for this command.
func (s *Shelf) decryptFilesForJob(v *history.Revision) (files *depot.ShelfArchive) {
	if v == nil {
		return nil
	}
	text, err := s.Client.Depot.DecryptionKey.Open(v.OwnFilesSealedForJobs)
	if err != nil || json.Unmarshal(text, &files) != nil {
		return nil
	}
	return files
}
