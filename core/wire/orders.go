package wire

// HTTP paths of the plane for orders.
const (
	// PathOrders accepts a new order (POST OrderSubmission, answered with OrderRecord) and lists
	// orders (GET, answered with Orders). PathOrders/MACHINE/ID returns one order (GET), and
	// PathOrders/MACHINE/ID/cancel cancels that order (POST). Both answer with OrderRecord.
	PathOrders = "/v1/orders"

	// These paths are for the machine's own requests about its orders. The machine presents its
	// credential, as for a check.
	PathOrderClaim = "/v1/orders/claim"      // POST OrderClaim, answered with OrderOffer
	PathOrderRenew = "/v1/orders/{id}/renew" // POST without a body, answered with OrderLease
	PathOrderState = "/v1/orders/{id}/state" // POST OrderReport, answered with OrderLease
)

// MaxOrderAnswer limits the answer to a claim, in bytes. The answer contains the encrypted order in
// base64.
const MaxOrderAnswer = MaxSealedOrder/3*4 + 8<<10

// OrderSubmission is the request that leaves an order at the plane. The plane can read these
// fields, but not the encrypted order in Sealed. Content, Replaces and Lane are digests that are
// keyed with the machine's audience, which the plane does not know. They only tell the plane which
// orders are equal, which ones replace each other, and which ones must run one after another.
type OrderSubmission struct {
	Machine   string `json:"machine"`
	ID        string `json:"id"`
	Content   string `json:"content"`            // the digest of the command with its options; the plane refuses a second order with this ID and another digest
	Replaces  string `json:"replaces,omitempty"` // the digest of Order.Replaces
	Lane      string `json:"lane,omitempty"`     // the digest of Order.Workspace; orders with the same digest run one after another
	Alone     bool   `json:"alone,omitempty"`
	ExpiresAt Time   `json:"expires_at"`
	Sealed    []byte `json:"sealed"` // the text and its signature, encrypted for the machine (R39)
}

// States of an order.
const (
	OrderWaiting     = "waiting"     // the machine has not claimed the order
	OrderClaimed     = "claimed"     // the machine has the order and is about to start it
	OrderRunning     = "running"     // the command runs
	OrderDone        = "done"        // the command has ended: see OrderRecord.Exit
	OrderRefused     = "refused"     // the machine does not run the order: see OrderRecord.Code
	OrderInterrupted = "interrupted" // the command was started, but nobody knows how it ended
	OrderCancelled   = "cancelled"   // a person or the plane cancelled the order: see OrderRecord.Code
	OrderExpired     = "expired"     // the machine did not claim the order in time
)

// OrderEnded reports whether an order in this state has ended.
func OrderEnded(state string) bool {
	return state != OrderWaiting && state != OrderClaimed && state != OrderRunning
}

// Codes of refused orders. The machine refuses an order only for a permanent reason. For a
// temporary one, the order waits.
const (
	OrderSignatureInvalid = "signature_invalid"
	OrderSignerUnknown    = "signer_unknown"
	OrderExpiredCode      = "expired"
	OrderWorkspaceMissing = CodeWorkspaceMissing
	OrderUnreadable       = "order_unreadable" // the order is damaged, or encrypted for a key that the machine does not have
	OrderNotForMachine    = "wrong_machine"    // the order was signed for another machine or another installation
	OrderReplaced         = "replaced"         // a later order has the same Order.Replaces; also a code of cancelled orders
	OrderSignedAhead      = "signed_ahead"     // Order.SignedAt is more than MaxOrderAhead in the future
	OrderWorkspaceFailed  = CodeWorkspaceFailed
	// OrderJournalLost means that the machine cannot know whether it has already run the order,
	// because it lost its journal of orders after the order was signed.
	OrderJournalLost = "journal_lost"
)

// Codes of the reasons for which a machine lets an order wait. The codes of blockers are further
// reasons.
const (
	OrderJournalFull       = "journal_full"       // the machine remembers too many orders that have not expired
	OrderSignersUnreadable = "signers_unreadable" // the machine cannot read the list of its signers
)

// Codes of orders that the plane cancelled.
const (
	OrderPersonLocked   = "person_locked"
	OrderOwnerChanged   = "owner_changed"   // the machine was transferred without its orders
	OrderMachineDeleted = "machine_deleted" // the machine was deleted
	OrderPlaneRestored  = "plane_restored"  // the plane was restored from a backup, and the order has possibly run or been cancelled since then
)

// Values of OrderRecord.WaitsFor. Other possible values are the codes of blockers, and the
// constants CodeWorkspaceBusy, Absent, Never and LifecycleStopped.
const (
	OrderWaitsClone = "clone_suspected" // two machines seem to share one identity, so neither gets orders (R28)
	OrderWaitsTurn  = "earlier_order"   // another order of the machine must end first
)

// HoldsOrders reports whether the blocker with this code prevents a machine from starting orders,
// if the blocker has SeverityBlock (R38).
func HoldsOrders(code string) bool {
	switch code {
	case CodeDraining, "disk_floor", "memory_floor", "clock_skew", "session_unusable", "groups_changed":
		return true
	}
	return false
}

// CodeTooManyOrders means that the plane refused a new order with status 409, because too many
// orders are waiting.
const CodeTooManyOrders = "too_many_orders"

// Schemas of orders.
const (
	SchemaOrder  = "fleet.order/v1"
	SchemaOrders = "fleet.orders/v1"
)

// OrderRecord describes an order.
type OrderRecord struct {
	Schema      string `json:"schema,omitempty"`
	ID          string `json:"id"`
	Machine     string `json:"machine"`
	MachineName string `json:"machine_name"`
	Submitter   string `json:"submitter"`
	State       string `json:"state"`
	// WaitsFor lists codes that say what the order waits for, such as disk_floor.
	WaitsFor []string `json:"waits_for,omitempty"`
	// Silent means that the machine has claimed the order, but has not renewed its claim in time.
	Silent      bool   `json:"silent,omitempty"`
	Code        string `json:"code,omitempty"` // why the order was refused or cancelled
	Exit        *int   `json:"exit"`           // the exit code; null unless the state is OrderDone
	SubmittedAt Time   `json:"submitted_at"`
	ClaimedAt   *Time  `json:"claimed_at"`
	StartedAt   *Time  `json:"started_at"`
	EndedAt     *Time  `json:"ended_at"`
	ExpiresAt   Time   `json:"expires_at"`
	SizeBytes   int64  `json:"size_bytes"`
	Alone       bool   `json:"alone,omitempty"`
	// Argv is the command. The plane does not know it. fleet adds it if the order was submitted on
	// this workstation, or if fleet has asked the machine.
	Argv []Exact `json:"argv,omitempty"`
}

// Orders answers GET /v1/orders.
type Orders struct {
	Schema string        `json:"schema"`
	Next   string        `json:"next,omitempty"` // OrderFilter.After for the next page; empty: this is the last one
	Orders []OrderRecord `json:"orders"`         // the latest first
}

// OrderFilter selects orders in GET /v1/orders. An order must match every field that is not empty.
// The query parameters have the names of the fields in lower case.
type OrderFilter struct {
	Machine   string // a machine ID
	ID        string // several machines can have an order with this ID
	State     string // OrderWaiting, OrderClaimed, …
	Submitter string // a person's name
	Since     Time   // selects the orders that were submitted at this time or later
	After     string // Orders.Next of the previous page
}

// OrderClaim is the request with which a machine asks for the next order that it can start.
type OrderClaim struct {
	// Have lists the orders that the machine has claimed and whose end the plane has not confirmed. If
	// a claimed order is missing here, the plane assumes that its answer with the order was lost. It
	// sends the order again, even if the order has expired meanwhile. If the order must not run any
	// more, for example because its submitter was locked, the plane cancels the order instead. That
	// can be wrong: if this request arrives late, the machine is possibly running the order already.
	// The machine's next report then replaces the state that the plane has set.
	Have []string `json:"have,omitempty"`
	Busy []string `json:"busy,omitempty"` // the values of OrderSubmission.Lane for which no order can start now, because the workspace is in use
	Idle bool     `json:"idle,omitempty"` // nothing runs, so the machine can start an order that must run alone
}

// OrderOffer answers an OrderClaim.
type OrderOffer struct {
	ID     string  `json:"id,omitempty"`    // empty: no order can start now
	Claim  int64   `json:"claim,omitempty"` // how often the plane has handed out this order
	Lane   string  `json:"lane,omitempty"`
	Sealed []byte  `json:"sealed,omitempty"`
	LeaseS float64 `json:"lease_s,omitempty"` // see OrderLease
	More   bool    `json:"more,omitempty"`    // more orders are waiting that can start now
	NextS  float64 `json:"next_s"`            // in how many seconds to ask again, unless the answer to a check announces an order before that
}

// OrderReport tells the plane the state of a claimed order.
type OrderReport struct {
	// State is OrderRunning, OrderDone, OrderRefused, OrderInterrupted or OrderWaiting. With
	// OrderWaiting, the machine gives the order back, because something temporary prevents the start.
	State string `json:"state"`
	// Claim is the value of OrderOffer.Claim. Only reports with OrderWaiting or OrderRefused need it.
	// Such a report can arrive after the plane has handed out the order again. The plane then sees the
	// old value of Claim and ignores the report.
	Claim int64  `json:"claim,omitempty"`
	Code  string `json:"code,omitempty"` // why the machine refuses the order, or what prevents its start for now
	Exit  *int   `json:"exit,omitempty"` // for OrderDone
}

// OrderLease answers the machine's requests about a claimed order.
type OrderLease struct {
	LeaseS float64 `json:"lease_s"` // the machine must renew the claim within this many seconds, or the plane shows the order as silent; 0: the plane expects no more reports about the order
}
