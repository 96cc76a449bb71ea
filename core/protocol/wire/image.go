package wire

// Paths for the copies of a disk image, which wait for approval without a code (R7).
const (
	// PathEnrollImage takes an ImageRequest, with the machine's future credential as the bearer token, and returns an
	// EnrollPollAnswer. The machine repeats the request until it is approved.
	PathEnrollImage = "/v1/enroll/image"
	// PathImageRequests returns ImageRequests. A person approves one of them with an AdmitRequest.
	PathImageRequests = "/v1/enrollments/images"
)

// MaxSealedImageRequest limits ImageRequest.SealedIdentity, in bytes. A full table of such requests fits into one answer.
const MaxSealedImageRequest = 720

// ImageRequest is the body of POST /v1/enroll/image.
type ImageRequest struct {
	InstallationDigest string `json:"installation_digest"` // as in AdmitRequest
	SealedIdentity     []byte `json:"sealed"`              // the machine's serial number and keys; only its team can open it
	// CanMakeNewKeys says that the machine understands EnrollTaken.
	CanMakeNewKeys bool `json:"makes_new_keys,omitempty"`
}

// ImageRequests answers GET /v1/enrollments/images.
type ImageRequests struct {
	SealedIdentities [][]byte `json:"sealed"` // of the machines that wait now
	// IsGated means that an image without a join token needs the gate token. A person gets that only with an admission.
	IsGated bool `json:"gated"`
	// AcceptsJoinTokens means that all replicas accept join tokens.
	AcceptsJoinTokens bool `json:"join_tokens,omitempty"`
}
