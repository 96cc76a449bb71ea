package wire

// HeaderReceipt contains a receipt: the plane's authenticated statement that its audit log contained an entry. Clients
// treat it as opaque. A request presents the client's latest receipt, or NoReceipt. The response to an authenticated
// request with this header contains a newer receipt, if there is one.
const HeaderReceipt = "Fleet-Receipt"

const (
	// NoReceipt requests a client's first receipt.
	NoReceipt = "none"
	// ReceiptLen is the length of a receipt, which is encoded as base64url.
	ReceiptLen = 64
)

// OrderWaitsRollback is a value of OrderRecord.WaitsFor: the order is older than an unresolved Rollback, so it may have
// been cancelled or run already.
const OrderWaitsRollback = "store_rolled_back"

// Rollback means that the plane's store has lost changes, and that no administrator has recovered from that yet.
type Rollback struct {
	NoticedAt Time `json:"noticed_at"` // when the plane noticed the loss
	// HasAuditLogCopy means that the plane has preserved a copy of the audit log from before the rollback.
	HasAuditLogCopy bool `json:"has_log"`
}
