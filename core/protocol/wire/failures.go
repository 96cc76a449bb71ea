package wire

import "strings"

// PathOrderDismissals ends the attention that failed orders need (POST Dismissal, answered with Dismissed).
const PathOrderDismissals = "/v1/orders/dismissals"

// SchemaDismissed names a Dismissed.
const SchemaDismissed = "fleet.dismissed/v1"

// Dismissal selects failed orders among those that the caller may cancel. It has either All, or Submitter and BatchID.
type Dismissal struct {
	All       bool   `json:"all,omitempty"`
	Submitter string `json:"submitter,omitempty"`
	BatchID   string `json:"batch,omitempty"`   // or the ID of orders that are in no batch
	MachineID string `json:"machine,omitempty"` // a machine ID; empty for all machines
}

// Dismissed counts the orders that needed attention until a Dismissal.
type Dismissed struct {
	Schema string `json:"schema"`
	Orders int    `json:"orders"` // the number of dismissed orders
}

// FailedBatch sums up the failed orders of one batch that need attention.
type FailedBatch struct {
	Submitter string `json:"submitter"` // the user who owns the batch
	ID        string `json:"id"`        // the batch's ID
	// IsSingleOrders means that ID names orders that are in no batch, so that nobody can retry them.
	IsSingleOrders bool   `json:"single,omitempty"`
	Kind           string `json:"kind,omitempty"` // what the batch is for
	// Release is the version that the batch installs; absent if it is not for a release.
	Release          *ReleaseMark     `json:"release,omitempty"`
	Count            int              `json:"count"`                 // the number of failed orders that need attention
	Retrying         int              `json:"retrying,omitempty"`    // how many of the orders have a retry on its way
	NotAllowed       int              `json:"not_allowed,omitempty"` // how many were refused with OrderNotAllowed
	LackFetchedFiles int              `json:"lack_files,omitempty"`  // how many have succeeded with the warning OrderFetchFailed
	VoidedByRestore  int              `json:"voided,omitempty"`      // how many of them a restore of the plane cancelled
	FirstMachines    []MachineSortKey `json:"first"`                 // up to MaxOverviewNames of the machines
	EndedAt          Time             `json:"ended_at"`              // of the latest failure
}

// proxyChangePrefix starts the ID of a batch that changes machines' proxy. Other upkeep has the same kind.
const proxyChangePrefix = "o_proxy_"

// NewProxyChangeBatchID returns a random ID for such a batch.
func NewProxyChangeBatchID() string {
	return proxyChangePrefix + strings.TrimPrefix(NewOrderID(), "o_")
}

// IsProxyChangeBatch reports whether the batch with this ID changes machines' proxy.
func IsProxyChangeBatch(id string) bool { return strings.HasPrefix(id, proxyChangePrefix) }

// teamSyncPrefix starts the ID of a batch that brings the team's whole list. Other changes of signers have the same kind.
const teamSyncPrefix = "o_team_"

// NewTeamSyncBatchID returns a random ID for such a batch.
func NewTeamSyncBatchID() string { return teamSyncPrefix + strings.TrimPrefix(NewOrderID(), "o_") }

// IsTeamSyncBatch reports whether a batch with this kind and ID brings the team's whole list.
func IsTeamSyncBatch(kind, id string) bool {
	return kind == KindSigners && strings.HasPrefix(id, teamSyncPrefix)
}

// CollectPrefix starts the ID of a batch of fleet run --only-new. Nobody can retry it, because the next run takes its place.
const CollectPrefix = "o_collect_"

// IsUnguardedRollbackBatch reports whether fleet 0.1.0-3559 or older submitted this batch to roll agents back. Running one of its
// orders twice undoes the rollback.
func IsUnguardedRollbackBatch(id string) bool { return strings.HasPrefix(id, "o_rollback_") }
