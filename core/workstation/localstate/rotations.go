package localstate

import (
	"context"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const rotationsFile = "rotations.json"

// PendingRotation is a rotation of the plane's URL or root that the user began on this workstation, and has not seen end.
type PendingRotation struct {
	// From is this workstation's URL or roots during the rotation. Once they differ, the record is obsolete.
	From string `json:"from"`
	// To is the value that the user typed. It never comes from the plane.
	To        string    `json:"to"`
	BegunAt   time.Time `json:"begun_at"`
	CheckedAt time.Time `json:"checked_at"`
}

// maxRotationCheckInterval is the longest time between two requests about a pending rotation.
const maxRotationCheckInterval = 6 * time.Hour

// IsDue reports whether to ask the plane again. The interval grows with the rotation's age, so that an abandoned one costs
// few requests.
func (r PendingRotation) IsDue(now time.Time) bool {
	return now.Sub(r.CheckedAt).Abs() >= min(now.Sub(r.BegunAt)/10, maxRotationCheckInterval)
}

// CurrentMaterial returns this workstation's value for wire.MaterialURL or wire.MaterialTrust.
func (p *Plane) CurrentMaterial(kind string) string {
	if kind == wire.MaterialURL {
		return p.URL()
	}
	return p.RootsPEM()
}

// PendingRotations returns the pending rotations by kind: wire.MaterialURL or wire.MaterialTrust.
func (p *Plane) PendingRotations() (all map[string]PendingRotation, err error) {
	err = durable.ReadJSON(p.filePath(rotationsFile), &all)
	return all, err
}

// SetPendingRotation stores a pending rotation. The zero value removes it.
func (p *Plane) SetPendingRotation(ctx context.Context, kind string, r PendingRotation) error {
	if r.To == "" && !Exists(p.filePath(rotationsFile)) {
		return nil
	}

	all := map[string]PendingRotation{}
	return p.updateJSON(ctx, rotationsFile, &all, func() error {
		delete(all, kind)
		if r.To != "" {
			all[kind] = r
		}
		return nil
	})
}
