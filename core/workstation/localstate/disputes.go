package localstate

import (
	"context"

	"fleet.example/fleet/core/system/durable"
)

const disputesFile = "disputed-names.json"

// Dispute records that a name means one machine in a link, and another one at the plane. Commands that work without the
// plane learn it from here. It never decides where a command goes: it can only stop one.
type Dispute struct {
	Linked  string `json:"linked"`   // a machine ID
	AtPlane string `json:"at_plane"` // a machine ID
}

// Disputes returns the recorded disputes by name.
func (s Links) Disputes() (map[string]Dispute, error) {
	var all map[string]Dispute
	err := durable.ReadJSON(s.plane.file(disputesFile), &all)
	return all, err
}

// SetDisputes records disputes by name. The zero Dispute removes the record of a name.
func (s Links) SetDisputes(ctx context.Context, changes map[string]Dispute) error {
	var all map[string]Dispute
	return s.plane.update(ctx, disputesFile, &all, func() error {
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
