package wire

// OrderBasis has the facts from which fleet has decided on the order of a release. The plane keeps it with the order, so that
// any later command can tell whether the order still applies. No machine gets it, and nobody signs it. It needs FeatureBases.
type OrderBasis struct {
	// Urgent means that the order is a rollback, or that a person has named the machine. OrderWaitsHealth never holds it.
	Urgent bool `json:"urgent,omitempty"`
	// Inherited means that the machine replaces one that ran this version. OrderWaitsHealth does not hold the order, but
	// everything else does. It needs FeatureSwaps.
	Inherited bool `json:"inherited,omitempty"`
	// Hotfix means that a person has overridden the machine's freeze.
	Hotfix bool `json:"hotfix,omitempty"`
	// SetUp means that the order is a part of the machine's first set-up.
	SetUp bool `json:"set_up,omitempty"`
	// WindowLabel is the value that the machine's label for windows had. OwnWindow means that the command had --window.
	WindowLabel string `json:"window_label,omitempty"`
	OwnWindow   bool   `json:"own_window,omitempty"`
	// Entry is the order's OrderEach.Number. EntryName has chosen that entry: the machine's name, or a label as KEY=VALUE.
	Entry     int64  `json:"entry,omitempty"`
	EntryName string `json:"entry_name,omitempty"`
	// Author stands for the key that has written the work.
	Author string `json:"author,omitempty"`
}

// maxBasisText limits the texts of an OrderBasis together, in bytes.
const maxBasisText = 256

// WithinLimits reports whether b is nil or within its limit.
func (b *OrderBasis) WithinLimits() bool {
	return b == nil || len(b.WindowLabel)+len(b.EntryName)+len(b.Author) <= maxBasisText
}

// OrderOutdated is the code of an order that fleet cancelled because its OrderBasis changed. A sync submits such an order
// again as soon as the machine should have it. As a value of OrderRecord.WaitsFor, it means that the plane holds the order
// for the same reason, until a sync cancels it.
const OrderOutdated = "outdated"

// OrderWaitsHealth is a value of OrderRecord.WaitsFor: the order's version failed its health check, and no machine passes it.
const OrderWaitsHealth = "version_unhealthy"

// OrderCancellation is the optional body of the request that cancels one order. A plane without FeatureBases ignores it.
type OrderCancellation struct {
	Outdated bool `json:"outdated,omitempty"` // the order gets the code OrderOutdated
}
