package localstate

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const refusalsDir = "refused-logins"

// refusal records that sshd or sudo has refused this computer's login. OpenSSH blocks an address after a few refusals, so fleet does
// not repeat a login that nobody has asked for. Losing the record costs one more attempt, so errors are ignored.
type refusal struct {
	Destination []string  `json:"destination"`
	At          time.Time `json:"at"`
}

// NoteRefusal records that SSH has refused the login for a link.
func (s Links) NoteRefusal(l Link) {
	if dir, err := s.plane.subdir(refusalsDir); err == nil {
		writeJSON(filepath.Join(dir, l.Machine), refusal{l.Destination(), time.Now()})
	}
}

// ForgetRefusal records that a login has worked.
func (s Links) ForgetRefusal(l Link) { os.Remove(s.plane.file(refusalsDir, l.Machine)) }

// RefusedWithin reports whether SSH has recently refused a login at the link's present destination.
func (s Links) RefusedWithin(l Link, age time.Duration) bool {
	var last refusal
	err := durable.ReadJSON(s.plane.file(refusalsDir, l.Machine), &last)
	return err == nil && slices.Equal(last.Destination, l.Destination()) && time.Since(last.At).Abs() < age
}
