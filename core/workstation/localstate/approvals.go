package localstate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"fleet.example/fleet/core/system/durable"
)

// Approval records a join request before fleet asks the plane to approve it. A machine stops sending its request once
// it is approved. So if the plane's response is lost, this record is the only remaining copy of the machine's keys
// (R7).
type Approval struct {
	MachineName string `json:"name,omitempty"`
	// These fields are set if the machine booted from a disk image.
	SealedJoinRequest []byte            `json:"request,omitempty"` // the machine's encrypted join request
	Labels            map[string]string `json:"labels,omitempty"`
	ReplacesMachineID string            `json:"replaces,omitempty"` // the ID of the old machine
	MovedLabelKeys    []string          `json:"moved,omitempty"`    // the keys of the labels that the old machine loses
	// AudienceKey is the machine's encryption key, if the user approved it with the full code that the machine showed.
	AudienceKey string `json:"address,omitempty"`
}

const approvalDir = "approvals"

// SavePendingApproval stores a record under the public part of the machine's join code. "code" becomes the file name, so it
// must contain only letters and digits.
func (s Admissions) SavePendingApproval(code string, a Approval) error {
	dir, err := s.plane.ensureSubdir(approvalDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, code), a)
}

// RemovePendingApproval removes a record, if it exists.
func (s Admissions) RemovePendingApproval(code string) error {
	return durable.Remove(s.plane.filePath(approvalDir, code))
}

// PendingApprovals returns the approvals that were begun but not ended, by code.
func (s Admissions) PendingApprovals() (map[string]Approval, error) {
	entries, err := os.ReadDir(s.plane.filePath(approvalDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}

	all := map[string]Approval{}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue // it is being written
		}
		var a Approval
		if err := durable.ReadJSON(s.plane.filePath(approvalDir, e.Name()), &a); err != nil {
			return nil, err
		}
		all[e.Name()] = a
	}

	return all, nil
}
