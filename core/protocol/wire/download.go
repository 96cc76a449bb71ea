package wire

// PatchSubcommand is the argument with which fleet-plugins applies a patch.
const PatchSubcommand = "patch"

// OrderDownload says how far the files of an order have arrived on its machine.
type OrderDownload struct {
	ReceivedBytes int64 `json:"received_bytes"` // the number of bytes that have arrived
	SizeBytes     int64 `json:"size_bytes"`     // the size of the whole download in bytes
	// StuckReason says why the last attempt has brought nothing. It is a code, because the plane must not learn where the
	// depot is.
	StuckReason string `json:"stuck,omitempty"`
}

// Values of OrderDownload.StuckReason.
const (
	StuckUnreachable = "depot_unreachable"
	StuckSilent      = "depot_silent"
	StuckCertificate = "depot_certificate" // another server answers, such as a captive portal
	StuckProxy       = "proxy_failed"
	StuckFailing     = "depot_failing" // the depot answers with an error that can pass
)

// Percent returns how much has arrived, from 0 to 100.
func (d OrderDownload) Percent() int {
	return int(100 * min(max(float64(d.ReceivedBytes)/float64(max(d.SizeBytes, 1)), 0), 1))
}

// MissingOutput says why fleet does not have all output of an order, and how to get it.
type MissingOutput struct {
	Code    string `json:"code"`    // the reason's code, which fleet help code explains
	Message string `json:"message"` // the reason, in words
	Hint    string `json:"hint"`    // how to get the output
	// LostBytes is the total size of the gaps in the output that fleet did get.
	LostBytes int64 `json:"lost_bytes,omitempty"`
	// StdoutComplete means that the gaps are known to be only in standard error.
	StdoutComplete bool `json:"-"`
}
