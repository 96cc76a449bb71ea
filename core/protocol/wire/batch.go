package wire

import "strings"

// The plane's HTTP paths for batches. A plane that does not know batches answers them with CodeNotFound.
const (
	// PathBatches accepts orders for a batch (POST BatchSubmission, answered with BatchSubmitted), and lists the
	// batches that the caller may see (GET, answered with Batches; the query parameter "id" selects by ID).
	// PathBatches/SUBMITTER/ID returns one batch (GET, answered with Batch). PathBatches/SUBMITTER/ID/cancel cancels
	// its waiting orders (POST, answered with BatchCancelAnswer).
	PathBatches = "/v1/batches"
	// PathOrderSupport says which machines understand the orders of a batch (POST OrderSupportRequest, answered with
	// OrderSupport).
	PathOrderSupport = "/v1/orders/support"
	// PathOrderStops accepts requests to end orders that run (POST StopSubmissions, answered with StopsSubmitted).
	PathOrderStops = "/v1/orders/stops"
)

const (
	// HeaderInteractive says that a user at a terminal sent the request. The machines of such a user's small batch keep polling
	// for longer. It is a header because released planes reject unknown fields.
	HeaderInteractive = "Fleet-Interactive"
	// HeaderPolling answers an interactive request for one machine. It is set while the machine polls for orders between its
	// check-ins, and holds the seconds between two polls.
	HeaderPolling = "Fleet-Polling"
)

// Limits of one request to PathBatches, PathOrderStops or PathOrderSupport. A client sends a larger batch in several
// requests.
const (
	MaxOrdersPerRequest     = 250     // orders or stops
	MaxBatchRequestBytes    = 4 << 20 // the body
	MaxOrderSupportMachines = 5000    // machines
)

// Pacing limits how quickly the plane hands out the orders of a batch. A field that is 0 sets no limit. The machines
// do not know the pacing, so a plane that was taken over can ignore it.
//
// An order occupies a slot from its claim until it ends, its machine gives it back, or its machine goes silent. An
// order that is refused, interrupted, or done with an exit code other than 0 has failed. A silent one counts as failed
// until its machine reports: it can pause the batch, but does not end it. An order that has ended keeps its slot, and
// is no success yet, while OrderRecord.Awaits is set.
type Pacing struct {
	// Canary is the number of orders that must succeed before any other one is handed out. A failure among them ends
	// the batch.
	Canary int `json:"canary,omitempty"`
	// Parallel is the number of slots.
	Parallel int `json:"parallel,omitempty"`
	// MaxFailed is the number of failures that ends the batch. If Parallel is 0, the batch starts with MaxFailed
	// slots and gets one more for each success, so that a command that always fails runs only MaxFailed times.
	// The canaries can always run at the same time.
	MaxFailed int `json:"max_failed,omitempty"`
}

// BatchSubmission adds orders to the submitter's batch with this ID, and creates the batch if it is new. Sending it
// again changes nothing. A batch has one current order for each of its machines.
type BatchSubmission struct {
	BatchID string `json:"id"` // see IsOrderID; each person has IDs of their own
	// OriginalSubmitter, if set, names the person whose existing batch gets the orders. The caller must manage all
	// machines. The orders have this Submitter, and the caller as their
	// Actor.
	OriginalSubmitter string `json:"submitter,omitempty"`
	Pacing            Pacing `json:"pacing,omitzero"`
	// Size is the number of machines in the batch after all requests of this submission. The plane shows it if some
	// never arrive.
	Size int `json:"size"`
	// RetryRound is 0 for the first submission. A retry sends Batch.Round+1. Its orders have new IDs and replace the current
	// orders of their machines, which must have ended. The first request of a round lets an ended batch go on.
	RetryRound int               `json:"round,omitempty"`
	Orders     []OrderSubmission `json:"orders"`
	// Only the first About of a batch counts.
	About *BatchAbout `json:"about,omitempty"`
	// Interactive is set by the plane, from HeaderInteractive.
	Interactive bool `json:"-"`
}

// BatchSubmitted answers a BatchSubmission.
type BatchSubmitted struct {
	Results []OrderResult `json:"results"` // one for each order, in the same sequence
}

// OrderResult is the result for one order of a request. It has either the order or an error.
type OrderResult struct {
	Order *OrderRecord `json:"order,omitempty"`
	Error *ErrorDetail `json:"error,omitempty"`
	// AlreadyKnown means that the plane had the order already.
	AlreadyKnown bool `json:"known,omitempty"`
}

// Schema names for the JSON documents that describe batches.
const (
	SchemaBatch   = "fleet.batch/v1"
	SchemaBatches = "fleet.batches/v1"
)

// States of a batch.
const (
	BatchActive    = "active"    // some orders have not ended
	BatchPaused    = "paused"    // silent machines count as failed, so no order is handed out until they report
	BatchFailed    = "failed"    // the pacing has cancelled the waiting orders; others may still run
	BatchCancelled = "cancelled" // a person has cancelled the waiting orders; others may still run
	BatchDone      = "done"      // all orders have ended, with any result
)

// Batch describes the orders of one submission and of its retries.
type Batch struct {
	Schema      string      `json:"schema,omitempty"`
	ID          string      `json:"id"`              // the batch's ID, which is unique for its submitter
	Submitter   string      `json:"submitter"`       // the user who owns the batch
	Actor       string      `json:"actor,omitempty"` // of its first order; see OrderRecord.Actor
	State       string      `json:"state"`           // the state of the batch as a whole
	Pacing      Pacing      `json:"pacing,omitzero"` // the limits with which the plane starts the orders
	Size        int         `json:"size"`            // the number of machines, including any whose order never arrived
	Round       int         `json:"round"`           // the number of retries; 0 for the first submission
	SubmittedAt Time        `json:"submitted_at"`    // when the batch was first submitted
	EndedAt     *Time       `json:"ended_at"`        // when the last order ended; null until then
	Counts      BatchCounts `json:"counts"`
	About       *BatchAbout `json:"about,omitempty"` // what the batch is for; absent if the submitter did not say

	// fleet fills in the following fields. The plane never sees a command.
	Argv       []Exact       `json:"argv,omitempty"`   // the command and its arguments; absent if fleet does not know them
	ScriptName string        `json:"script,omitempty"` // the name of the script; Argv[1:] are its arguments
	Orders     []OrderRecord `json:"orders,omitempty"` // the batch's orders
	// TeamRecords has the team's records of the orders, the oldest first.
	TeamRecords []BatchRecord `json:"records,omitempty"`
}

// By returns who has submitted the batch: a person's name, or token:NAME.
func (b Batch) By() string { return displaySubmitter(b.Actor, b.Submitter) }

// displaySubmitter keeps the prefix of a token, because anybody can give a token the name of a colleague.
func displaySubmitter(actor, submitter string) string {
	if strings.HasPrefix(actor, "token:") {
		return actor
	}
	return ActorName(actor, submitter)
}

// ActorName returns the name in an actor such as "token:ci", or the submitter if the actor is empty.
func ActorName(actor, submitter string) string {
	if _, name, found := strings.Cut(actor, ":"); found {
		return name
	}
	return submitter
}

// BatchRecord is what a team's depot keeps of one submission to a batch, after fleet has verified its signature.
type BatchRecord struct {
	OrderID        string  `json:"order"`             // the ID of its orders
	SignerName     string  `json:"signer"`            // the member's name
	KeyFingerprint string  `json:"key"`               // the fingerprint
	KeyRemoved     bool    `json:"removed,omitempty"` // the team has removed the key since
	SignedAt       Time    `json:"signed_at"`         // when the submission was signed
	Argv           []Exact `json:"argv"`              // the command and its arguments
	// OptionFlags has the flags that shaped the orders, as words of a command line. Variables and files have only their names.
	OptionFlags []string `json:"options,omitempty"`
	// SelectorFlags has the flags that chose the machines. It is empty if they were named.
	SelectorFlags []string         `json:"selector,omitempty"`
	Scripts       []RecordedScript `json:"scripts,omitempty"` // the scripts of the submission
	// Unconfirmed counts the orders that are done, but whose machines have not signed that they ran this work.
	Unconfirmed int `json:"unconfirmed,omitempty"`
}

// RecordedScript is a script of a BatchRecord.
type RecordedScript struct {
	Phase string `json:"phase"` // one of "script", "verify" and "undo"
	Name  Exact  `json:"name"`  // the script's file name
	Text  Exact  `json:"text"`  // the script's contents
}

// BatchCounts counts the current order of each machine of a batch.
type BatchCounts struct {
	All       int `json:"all"`       // the number of machines with an order
	Succeeded int `json:"succeeded"` // the number of orders that exited with 0
	Failed    int `json:"failed"`    // the number that ended without success, and were not cancelled
	Silent    int `json:"silent"`    // see OrderRecord.Silent; such an order can also have a result
	// States counts by OrderRecord.State, and ByExitCode counts the orders that are done by their exit codes.
	States     map[string]int `json:"states"`
	ByExitCode map[int]int    `json:"exits"`
}

// Batches answers GET /v1/batches.
type Batches struct {
	Schema  string  `json:"schema"`
	Batches []Batch `json:"batches"` // the latest first, at most 100
}

// BatchCancelAnswer answers a request to cancel a batch. The plane cancels those waiting orders that the caller may
// cancel. If the caller may see the whole batch, the batch hands out no further order.
type BatchCancelAnswer struct {
	Cancelled int `json:"cancelled"` // the orders that this request has cancelled
	Running   int `json:"running"`   // the orders that machines have claimed, and that go on
}

// OrderSupportRequest asks which machines understand the orders of a batch.
type OrderSupportRequest struct {
	MachineIDs []string `json:"machines"` // IDs
}

// OrderSupport answers an OrderSupportRequest.
type OrderSupport struct {
	// TooOldMachines lists the machines for which MachineAgent.IsTooOld is true.
	TooOldMachines []string `json:"too_old,omitempty"`
	// MachinesByLevel lists the machines by their agent's Level.
	MachinesByLevel map[Level][]string `json:"levels,omitempty"`
	// OlderAgentMachines lists the machines whose agents have not reported FeatureBatches, and those that the plane does not know.
	OlderAgentMachines []string `json:"older"`
	// WithoutDepotPuts does the same for FeatureDepotPuts.
	WithoutDepotPuts []string `json:"without_puts"`
	// WithoutReleases does the same for FeatureReleases.
	WithoutReleases []string `json:"without_releases"`
	// MachinesByUTCOffset lists the machines that have reported FactUTCOffset, by its value.
	MachinesByUTCOffset map[string][]string `json:"utc_offsets,omitempty"`
}

// PathBatchLookup returns those of the named batches that exist and that the caller may see (POST BatchLookup, answered with
// Batches). An older plane answers 404.
const PathBatchLookup = "/v1/batch-lookup"

// MaxBatchLookup is the maximum number of names in a BatchLookup.
const MaxBatchLookup = 4000

// BatchLookup is the request for PathBatchLookup.
type BatchLookup struct {
	Batches []BatchName `json:"batches"`
}

// BatchName identifies a batch.
type BatchName struct {
	Submitter string `json:"submitter"`
	ID        string `json:"id"`
}
