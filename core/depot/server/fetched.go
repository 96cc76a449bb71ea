package server

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/rmtree"
)

// A user can free a slot's fetched files, with or without its output. The objects go first, because a full disk has no room for
// anything else. The record is then computed from the objects that remain, so repeating the request repairs it after a crash.

// These empty files mark a slot whose results were freed. They stop a machine that is still uploading.
const (
	freedMarker    = "freed"     // the fetched files
	allFreedMarker = "freed-all" // the fetched files and the output
)

var (
	errFreed       = refusal{depot.StatusFreed, "the fetched files were deleted with fleet order free"}
	errOutputFreed = refusal{depot.StatusFreed, "the output was deleted with fleet order free --output"}
)

func (s *Server) deleteFetchedFiles(w http.ResponseWriter, r *http.Request) error {
	return s.deleteResults(w, r, false)
}

func (s *Server) deleteOutputAndFetchedFiles(w http.ResponseWriter, r *http.Request) error {
	return s.deleteResults(w, r, true)
}

func (s *Server) deleteResults(w http.ResponseWriter, r *http.Request, withOutput bool) error {
	slot := r.PathValue("slot")
	if !isDigest(slot) {
		return errNotValid
	}
	terms, by, err := s.authorizeRemoval(r, depot.DeleteTokenScope(slot))
	if err != nil {
		return err
	}

	freed, err := s.slotStore.freeResults(slot, by, withOutput)
	if err != nil {
		return err
	}
	if freed > 0 {
		s.log.Info("freed fetched files", "signer", terms.SignerFingerprint, "bytes", freed, "with_output", withOutput)
	}
	fmt.Fprint(w, freed)
	return nil
}

// freeResults deletes a slot's fetched files, and optionally its output. It returns their cost.
func (s *slotStore) freeResults(slot string, by removerKey, withOutput bool) (freed int64, err error) {
	defer s.lockSlot(slot)()

	dir := filepath.Join(s.slotsDir, slot)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	if err := s.checkRemover(slot, by); err != nil {
		return 0, err
	}
	record, err := s.readRecord(slot)
	if err != nil {
		return 0, err
	}

	freed = record.UsedBytes
	for _, entry := range entries {
		switch {
		case isFetchedObject(entry.Name()), withOutput && isOutputObject(entry.Name()):
			if err := os.Remove(filepath.Join(dir, entry.Name())); err != nil {
				return 0, err
			}
		case objectNamePattern.MatchString(slot + "/" + entry.Name()):
			info, err := entry.Info()
			if err != nil {
				return 0, err
			}
			freed -= depot.QuotaCost(info.Size())
		}
	}
	if freed <= 0 {
		return 0, nil
	}

	marker := freedMarker
	if withOutput {
		marker = allFreedMarker
		rmtree.Remove(s.replacedParts.path(slot)) // otherwise they expire within minutes
	}
	if err := durable.WriteFile(filepath.Join(dir, marker), nil, 0o600); err != nil {
		return 0, err
	}
	return freed, s.addSlotBytes(slot, record, -freed)
}

func isFetchedObject(object string) bool { return strings.HasPrefix(object, depot.StreamFetched+".") }

// checkNotFreed returns a refusal if the object is among the results that a user has freed.
func (s *slotStore) checkNotFreed(slot, object string) error {
	switch {
	case isFetchedObject(object) && (s.hasFile(slot, freedMarker) || s.hasFile(slot, allFreedMarker)):
		return errFreed
	case isOutputObject(object) && s.hasFile(slot, allFreedMarker):
		return errOutputFreed
	}
	return nil
}
