package admin

import (
	"fmt"
	"maps"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// Replica is the latest status reported by one of the planed processes that share a PostgreSQL database.
type Replica struct {
	Name    string `json:"name"`    // the replica's name
	Self    bool   `json:"self"`    // true for the replica that answered the status request
	State   string `json:"state"`   // what the replica is doing
	Version string `json:"version"` // the version of planed
	// Level is the replica's protocol level.
	Level      wire.Level `json:"level,omitempty"`
	StartedAt  wire.Time  `json:"started_at"`  // when the replica started
	ReportedAt wire.Time  `json:"reported_at"` // when the replica last reported its status
	// AcceptsVersions maps each kind of material, such as "gate", to the versions that the replica accepts.
	AcceptsVersions map[string][]int64 `json:"accepts"`
	// WaitingFor describes each thing that the replica is waiting for, such as the database or its audit sink.
	WaitingFor []string `json:"waiting"`
	// ServeSettings holds the `planed serve` flags that should be the same on all replicas.
	ServeSettings map[string]string `json:"settings"`
	// AuditCopiedSeq is the sequence number of the last entry copied to the replica's audit sink. It is nil if the
	// replica has no sink.
	AuditCopiedSeq *uint64 `json:"audit_copied,omitempty"`
	// Depot and FailingDestinations are this replica's part of the same fields in wire.Overview. Depot is absent unless
	// it watches a depot.
	Depot               *wire.DepotHealth `json:"depot,omitempty"`
	FailingDestinations []string          `json:"failing_destinations,omitempty"`
}

// Values of Replica.State.
const (
	ReplicaServing = "serving"
	ReplicaWaiting = "waiting" // the replica cannot use the database
	ReplicaStopped = "stopped"
	ReplicaSilent  = "silent"  // the replica has not reported for 30 seconds
	ReplicaUnknown = "unknown" // the replica answering the status request cannot read the database
)

// SettingDifferences describes each setting in which a serving replica differs from the first one in the list.
func SettingDifferences(all []Replica) (found []string) {
	for _, r := range all {
		for _, flag := range slices.Sorted(maps.Keys(r.ServeSettings)) {
			if own, known := all[0].ServeSettings[flag]; known && own != r.ServeSettings[flag] && r.State == ReplicaServing {
				found = append(found, fmt.Sprintf("--%s is %s on %s, but %s on %s", flag, own, all[0].Name, r.ServeSettings[flag], r.Name))
			}
		}
	}
	return found
}
