package localstate

import (
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/system/durable"
)

const refusalsDir = "refused-logins"

// loginRefusal records that sshd or sudo rejected this workstation's login. OpenSSH blocks a client's IP address after a few
// failures, so fleet does not retry such a login unless the user asks for it. Errors with the record are ignored,
// because losing it only costs one more attempt.
type loginRefusal struct {
	Destination []string  `json:"destination"`
	At          time.Time `json:"at"`
}

// RecordLoginRefusal records that SSH has refused the login for a link.
func (s Links) RecordLoginRefusal(l Link) {
	if dir, err := s.plane.ensureSubdir(refusalsDir); err == nil {
		writeJSON(filepath.Join(dir, l.MachineID), loginRefusal{l.DestinationArgs(), time.Now()})
	}
}

// ClearLoginRefusal clears the record of a rejected login, after a login has succeeded.
func (s Links) ClearLoginRefusal(l Link) { os.Remove(s.plane.filePath(refusalsDir, l.MachineID)) }

// LoginRefusedWithin reports whether a login to the link's current destination was rejected less than "age" ago.
func (s Links) LoginRefusedWithin(l Link, age time.Duration) bool {
	var last loginRefusal
	err := durable.ReadJSON(s.plane.filePath(refusalsDir, l.MachineID), &last)
	return err == nil && slices.Equal(last.Destination, l.DestinationArgs()) && time.Since(last.At).Abs() < age
}
