package wire

// OrderBasis has the facts from which fleet has decided on the order of a release. The plane keeps it with the order, so that
// any later command can tell whether the order still applies. No machine gets it, and nobody signs it.
type OrderBasis struct {
	// Urgent means that the order is a rollback, or that a person has named the machine. OrderWaitsHealth never holds it.
	Urgent bool `json:"urgent,omitempty"`
	// InheritedVersion means that the machine replaces one that ran this version. OrderWaitsHealth does not hold the order, but
	// everything else does.
	InheritedVersion bool `json:"inherited,omitempty"`
	// IsHotfix means that a person has overridden the machine's freeze.
	IsHotfix bool `json:"hotfix,omitempty"`
	// IsFirstSetUp means that the order is a part of the machine's first set-up.
	IsFirstSetUp bool `json:"set_up,omitempty"`
	// WindowLabelValue is the value that the machine's label for windows had. HasOwnWindow means that the command had --window.
	WindowLabelValue string `json:"window_label,omitempty"`
	HasOwnWindow     bool   `json:"own_window,omitempty"`
	// EachEntryNumber is the number of the order's per-machine file. EachEntryName has chosen that file: the machine's
	// name, or a label as KEY=VALUE.
	EachEntryNumber int64  `json:"entry,omitempty"`
	EachEntryName   string `json:"entry_name,omitempty"`
	// AuthorKeyID stands for the key that has written the work.
	AuthorKeyID string `json:"author,omitempty"`
}

// maxBasisText limits the texts of an OrderBasis together, in bytes.
const maxBasisText = 256

// WithinSizeLimit reports whether b is nil or within its limit.
func (b *OrderBasis) WithinSizeLimit() bool {
	return b == nil || len(b.WindowLabelValue)+len(b.EachEntryName)+len(b.AuthorKeyID) <= maxBasisText
}

// OrderOutdated is the code of an order that fleet cancelled because its OrderBasis changed. A sync submits such an order
// again as soon as the machine should have it. As a value of OrderRecord.WaitsFor, it means that the plane holds the order
// for the same reason, until a sync cancels it.
const OrderOutdated = "outdated"

// OrderWaitsHealth is a value of OrderRecord.WaitsFor: the order's version failed its health check, and no machine passes it.
const OrderWaitsHealth = "version_unhealthy"

// CancelOrderOptions is the optional body of the request that cancels one order.
type CancelOrderOptions struct {
	Outdated bool `json:"outdated,omitempty"` // the order gets the code OrderOutdated
}
