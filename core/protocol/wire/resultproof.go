package wire

// ResultProof is a machine's own word on how an order has ended (R48). The plane only passes it on.
type ResultProof struct {
	OrderDigestPrefix string `json:"digest"`    // the start of the order's OrderSubmission.ContentDigest
	Signature         string `json:"signature"` // in base64
	// KeyVoucher shows the order's submitter that the signing key is the machine's. It is empty for an order that has a
	// signature of its own.
	KeyVoucher string `json:"voucher,omitempty"`
	// TeamRecordEvidence binds the team's record to the order.
	TeamRecordEvidence string `json:"evidence,omitempty"`
	// EvidenceSignature covers TeamRecordEvidence, in base64. An agent or plane below LevelStated omits it.
	EvidenceSignature string `json:"evidence_signature,omitempty"`
}

// maxResultProof limits the fields of a ResultProof together, in bytes.
const maxResultProof = 512

// WithinSizeLimit reports whether the proof is small enough for a plane to keep.
func (p ResultProof) WithinSizeLimit() bool {
	return len(p.OrderDigestPrefix)+len(p.Signature)+len(p.KeyVoucher)+len(p.TeamRecordEvidence)+len(p.EvidenceSignature) <= maxResultProof
}

// OrderUnsigned is the code of an order that the plane calls done, without the signature that its machine must give.
// fleet shows such an order as OrderInterrupted.
const OrderUnsigned = "unsigned"
