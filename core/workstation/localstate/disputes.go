package localstate

import (
	"context"

	"fleet.example/fleet/core/system/durable"
)

const disputesFile = "disputed-names.json"

// Dispute records that a name refers to one machine in the local links, but to a different machine at the plane. It is
// stored so that commands that do not contact the plane also notice the conflict. A dispute can only make a command
// refuse the name; it never redirects the command.
type Dispute struct {
	Linked  string `json:"linked"`   // a machine ID
	AtPlane string `json:"at_plane"` // a machine ID
}

// Disputes returns the recorded disputes by name.
func (s Links) Disputes() (map[string]Dispute, error) {
	var all map[string]Dispute
	err := durable.ReadJSON(s.plane.filePath(disputesFile), &all)
	return all, err
}

// SetDisputes stores disputes by machine name. Passing a zero Dispute clears the one for that name.
func (s Links) SetDisputes(ctx context.Context, changes map[string]Dispute) error {
	var all map[string]Dispute
	return s.plane.updateJSON(ctx, disputesFile, &all, func() error {
		if all == nil {
			all = map[string]Dispute{}
		}
		for name, d := range changes {
			all[name] = d
			if d == (Dispute{}) {
				delete(all, name)
			}
		}
		return nil
	})
}
