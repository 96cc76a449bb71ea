package install

import (
	"context"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
)

// LinkStore is what the person's computer remembers of the machines of one plane.
type LinkStore interface {
	All() ([]sshlink.Link, error)
	Save(context.Context, sshlink.Link) error
	Update(ctx context.Context, machine string, change func(*sshlink.Link)) error

	// LearnAudienceKey stores what orders for the machine need. ForgetKey removes its signing key, and Forget everything.
	LearnAudienceKey(machine string, id wire.Identity) error
	ForgetKey(machine string) error
	Forget(ctx context.Context, machines ...string) error

	// NoteFirstLabels and NoteDeleted note a change for the team's directory.
	NoteFirstLabels(machine string, labels map[string]string) error
	NoteDeleted(machine string) error

	// OwnKeys returns the fingerprints of the person's keys.
	OwnKeys() []string
}
