package wire

import "time"

// Paths for a machine that a restored plane has forgotten (R57).
const (
	// PathEnrollAgain takes a Readmission, and returns a ReadmissionAnswer.
	PathEnrollAgain = "/v1/enroll/again"
	// PathReadmissions returns Readmissions. A user grants one of them with AdmitRequest.AgainAs.
	PathReadmissions = "/v1/enrollments/again"
)

// ReadmissionLifetime is how long a Readmission is valid at most.
const ReadmissionLifetime = 3 * time.Hour

// NewReadmissionExpiry returns the expiry for a new request. It is rounded, so that repeated requests are identical and take
// few places in the plane's queue. A machine repeats a request only after a check-in, so what remains exceeds MaxCheckInInterval.
func NewReadmissionExpiry(now time.Time) Time {
	return Time{Time: now.Add(ReadmissionLifetime).Truncate(time.Hour)}
}

// FormerIdentity is what a plane needs, besides the digests of an AdmitRequest, to recreate a machine.
type FormerIdentity struct {
	MachineID            string `json:"machine"`
	CredentialGeneration int64  `json:"generation"`           // of the credential
	MTLSKeyDigest        string `json:"key_digest,omitempty"` // SHA-256 of the SubjectPublicKeyInfo, if the machine uses mutual TLS
}

// Readmission is a machine's request to get its ID back. The plane cannot verify it.
type Readmission struct {
	FormerIdentity
	InstallationDigest string `json:"installation_digest"` // as in AdmitRequest
	CredentialDigest   string `json:"credential_digest"`
	ExpiresAt          Time   `json:"expires_at"`
	Signature          []byte `json:"signature"` // see join.SignReadmission
}

// ReadmissionAnswer is the same for every request. A machine learns of its admission by checking in.
type ReadmissionAnswer struct {
	PlaneTime time.Time `json:"plane_time"`
}

// Readmissions answers GET /v1/enrollments/again.
type Readmissions struct {
	Requests     []Readmission `json:"requests"`
	QueueCrowded bool          `json:"crowded,omitempty"` // the queue is so full that the plane may have evicted requests
}
