package localstate

import (
	"context"

	"fleet.example/fleet/core/system/durable"
)

const disputesFile = "disputed-names.json"

// NameDispute records that a name refers to one machine in the local links, but to a different machine at the plane. It is
// stored so that commands that do not contact the plane also notice the conflict. A dispute can only make a command
// refuse the name; it never redirects the command.
type NameDispute struct {
	LinkedMachineID  string `json:"linked"`   // a machine ID
	MachineIDAtPlane string `json:"at_plane"` // a machine ID
}

// NameDisputes returns the recorded disputes by name.
func (s Links) NameDisputes() (map[string]NameDispute, error) {
	var all map[string]NameDispute
	err := durable.ReadJSON(s.plane.filePath(disputesFile), &all)
	return all, err
}

// UpdateNameDisputes stores disputes by machine name. Passing a zero NameDispute clears the one for that name.
func (s Links) UpdateNameDisputes(ctx context.Context, changes map[string]NameDispute) error {
	var all map[string]NameDispute
	return s.plane.updateJSON(ctx, disputesFile, &all, func() error {
		if all == nil {
			all = map[string]NameDispute{}
		}
		for name, d := range changes {
			all[name] = d
			if d == (NameDispute{}) {
				delete(all, name)
			}
		}
		return nil
	})
}
