package admin

import (
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/wire"
)

// Replica is the last report of one planed process on a PostgreSQL plane.
type Replica struct {
	Name       string    `json:"name"`
	Self       bool      `json:"self"` // true for the replica that answered the status request
	State      string    `json:"state"`
	Version    string    `json:"version"`
	StartedAt  wire.Time `json:"started_at"`
	ReportedAt wire.Time `json:"reported_at"`
	// Accepts maps each kind of material, such as "gate", to the versions that the replica accepts.
	Accepts map[string][]int64 `json:"accepts"`
	// Waiting says what the replica waits for.
	Waiting []string `json:"waiting"`
	// Settings holds the `planed serve` flags that should be the same on all replicas.
	Settings map[string]string `json:"settings"`
	// AuditCopied is the last entry that the replica's audit sink has copied, or nil without a sink.
	AuditCopied *uint64 `json:"audit_copied,omitempty"`
}

// The states of a Replica.
const (
	ReplicaServing = "serving"
	ReplicaWaiting = "waiting" // it cannot use the database
	ReplicaStopped = "stopped"
	ReplicaSilent  = "silent"  // it has not reported for 30 seconds
	ReplicaUnknown = "unknown" // its report is unavailable, because the local replica cannot use the database
)

// Differences describes each setting in which a serving replica differs from the first one in the list.
func Differences(all []Replica) (found []string) {
	for _, r := range all {
		for _, flag := range slices.Sorted(maps.Keys(r.Settings)) {
			if own, known := all[0].Settings[flag]; known && own != r.Settings[flag] && r.State == ReplicaServing {
				found = append(found, fmt.Sprintf("--%s is %s on %s, but %s on %s", flag, own, all[0].Name, r.Settings[flag], r.Name))
			}
		}
	}
	return found
}
