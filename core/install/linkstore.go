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

	// LearnAudienceKey stores what orders for the machine need. Forget removes it.
	LearnAudienceKey(machine string, id wire.Identity) error
	Forget(ctx context.Context, machines ...string) error

	// QueueFirstLabelsForTeam and QueueDeletionForTeam note a change for the team's directory.
	QueueFirstLabelsForTeam(machine string, labels map[string]string) error
	QueueDeletionForTeam(machine string) error

	// OwnKeyFingerprints returns the fingerprints of the person's keys.
	OwnKeyFingerprints() []string
}
