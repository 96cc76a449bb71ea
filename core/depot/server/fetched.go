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
)

// A user can free a slot's fetched files, but not its output. The objects go first, because a full disk has no room for
// anything else. The record is then computed from the objects that remain, so repeating the request repairs it after a crash.

// freedMarker is an empty file in a slot whose fetched files were freed. It stops a machine that is still uploading them.
const freedMarker = "freed"

var errFreed = refusal{depot.StatusFreed, "the fetched files were deleted with fleet order free"}

func (s *Server) deleteFetchedFiles(w http.ResponseWriter, r *http.Request) error {
	slot := r.PathValue("slot")
	if !isDigest(slot) {
		return errNotValid
	}
	terms, by, err := s.authorizeRemoval(r, depot.DeleteTokenScope(slot))
	if err != nil {
		return err
	}

	freed, err := s.slotStore.freeFetchedFiles(slot, by)
	if err != nil {
		return err
	}
	if freed > 0 {
		s.log.Info("freed fetched files", "signer", terms.SignerFingerprint, "bytes", freed)
	}
	fmt.Fprint(w, freed)
	return nil
}

// freeFetchedFiles deletes a slot's fetched files, and returns their cost.
func (s *slotStore) freeFetchedFiles(slot string, by removerKey) (freed int64, err error) {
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
		case isFetchedObject(entry.Name()):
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

	if err := durable.WriteFile(filepath.Join(dir, freedMarker), nil, 0o600); err != nil {
		return 0, err
	}
	return freed, s.addSlotBytes(slot, record, -freed)
}

func isFetchedObject(object string) bool { return strings.HasPrefix(object, depot.StreamFetched+".") }

// wasFreed reports whether an object belongs to fetched files that a user has freed.
func (s *slotStore) wasFreed(slot, object string) bool {
	return isFetchedObject(object) && s.hasFile(slot, freedMarker)
}
