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

// Approval is the record of a machine that a person is about to approve. An admitted machine stops asking, so this is the
// only copy of its keys if the plane's answer is lost (R7).
type Approval struct {
	Name string `json:"name,omitempty"`
	// For a copy of an image.
	Request  []byte            `json:"request,omitempty"` // as the copy has sealed it
	Labels   map[string]string `json:"labels,omitempty"`
	Replaces string            `json:"replaces,omitempty"` // the ID of the old machine
	Moved    []string          `json:"moved,omitempty"`    // the keys of the labels that the old machine loses
	// For a long code.
	Address string `json:"address,omitempty"`
}

const approvalDir = "approvals"

// BeginApproval stores a record under the public part of a code, which has only letters and digits.
func (s Admissions) BeginApproval(code string, a Approval) error {
	dir, err := s.plane.subdir(approvalDir)
	if err != nil {
		return err
	}
	return writeJSON(filepath.Join(dir, code), a)
}

// EndApproval removes a record, if it exists.
func (s Admissions) EndApproval(code string) error {
	return durable.Remove(s.plane.file(approvalDir, code))
}

// BegunApprovals returns the records by their codes.
func (s Admissions) BegunApprovals() (map[string]Approval, error) {
	entries, err := os.ReadDir(s.plane.file(approvalDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot read state: %w", err)
	}
	all := map[string]Approval{}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue // it is being written
		}
		var a Approval
		if err := durable.ReadJSON(s.plane.file(approvalDir, e.Name()), &a); err != nil {
			return nil, err
		}
		all[e.Name()] = a
	}
	return all, nil
}
